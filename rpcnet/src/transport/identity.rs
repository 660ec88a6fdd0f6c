//! The verified identity of a peer, and patterns that match identities.

use std::{fmt, str::FromStr, sync::Arc};

/// The verified identity of a peer: the URI of its certificate, such as `spiffe://prod/billing`, or its first DNS name without
/// a wildcard if it has no URI.
///
/// It comes from a transport that verifies certificates, such as [`Tls`](super::tls::Tls). Handlers read it from
/// [`Context::identity`](crate::Context::identity). Cloning is cheap.
///
/// Source: the SPIFFE X.509-SVID standard, which requires exactly one URI in a certificate,
/// <https://github.com/spiffe/spiffe/blob/main/standards/X509-SVID.md>.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Identity(Arc<str>);

impl Identity {
    /// Creates an identity. Use it only for a verified name: in a transport, or in a layer that has checked a token.
    pub fn new(name: impl Into<Arc<str>>) -> Self {
        Self(name.into())
    }

    /// Returns the identity as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A pattern that matches one identity or a group of identities.
///
/// | pattern | matches |
/// |---|---|
/// | `spiffe://prod/billing` | exactly this identity |
/// | `db.internal` | exactly this identity. Capital letters in the pattern also match the lower-case DNS name of a certificate |
/// | `spiffe://prod/*` | every URI that starts with `spiffe://prod/` |
/// | `*.internal` | every DNS name that ends with `.internal` |
/// | `*` | every identity |
///
/// ```
/// use rpcnet::transport::{Identity, IdentityPattern};
///
/// let pattern: IdentityPattern = "spiffe://prod/ops/*".parse()?;
/// assert!(pattern.matches(&Identity::new("spiffe://prod/ops/ann")));
/// assert!(!pattern.matches(&Identity::new("spiffe://prod/opsx")));
/// assert!("spiffe://*/ops".parse::<IdentityPattern>().is_err());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IdentityPattern(PatternKind);

#[derive(Debug, Clone, PartialEq, Eq)]
enum PatternKind {
    Any,
    Exact(String),
    /// The start of a URI, including the slash at its end.
    UriPrefix(String),
    /// The end of a DNS name in lower case, including the dot at its start.
    DnsSuffix(String),
}

/// The error for text that is not a valid [`IdentityPattern`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "`{pattern}` is not a valid identity pattern: use an exact name, `*` alone, `*` after a slash (`spiffe://prod/*`, \
     `tenants/*`), or `*` at the start of a domain (`*.internal`)"
)]
pub struct InvalidIdentityPattern {
    pattern: String,
}

impl IdentityPattern {
    /// Returns the pattern for one identity, even if that contains a `*`.
    pub(crate) fn exact(identity: Identity) -> Self {
        Self(PatternKind::Exact(identity.to_string()))
    }

    /// Returns whether `identity` matches the pattern.
    pub fn matches(&self, identity: &Identity) -> bool {
        let name = identity.as_str();
        match &self.0 {
            PatternKind::Any => true,
            PatternKind::Exact(expected) => name == expected || is_same_dns_name(expected, name),
            PatternKind::UriPrefix(prefix) => name.len() > prefix.len() && name.starts_with(prefix.as_str()),
            // A URI never matches a domain: otherwise `spiffe://evil/x.internal` would match `*.internal`.
            PatternKind::DnsSuffix(suffix) => {
                name.len() > suffix.len() && name.ends_with(suffix.as_str()) && !name.contains('/')
            }
        }
    }
}

/// Returns whether `name` is the DNS name `expected` in lower case, which is how certificates are read. The identities of other
/// sources, such as user names, can differ in their capital letters only.
fn is_same_dns_name(expected: &str, name: &str) -> bool {
    let is_dns_name = expected.contains('.') && !expected.contains(['/', '@']);
    is_dns_name && name.eq_ignore_ascii_case(expected) && !name.contains(|c: char| c.is_ascii_uppercase())
}

impl FromStr for IdentityPattern {
    type Err = InvalidIdentityPattern;

    fn from_str(pattern: &str) -> Result<Self, Self::Err> {
        let pattern = crate::base::text::trim(pattern);
        if pattern == "*" {
            return Ok(Self(PatternKind::Any));
        }
        let (literal, kind): (&str, fn(String) -> PatternKind) =
            if let Some(prefix) = pattern.strip_suffix('*').filter(|prefix| prefix.ends_with('/')) {
                (prefix, PatternKind::UriPrefix)
            } else if let Some(suffix) = pattern.strip_prefix('*').filter(|suffix| suffix.starts_with('.')) {
                (suffix, |suffix| PatternKind::DnsSuffix(suffix.to_ascii_lowercase()))
            } else {
                (pattern, PatternKind::Exact)
            };
        if literal.is_empty() || literal.contains('*') || literal.ends_with("://") {
            return Err(InvalidIdentityPattern { pattern: pattern.to_owned() });
        }
        Ok(Self(kind(literal.to_owned())))
    }
}

impl fmt::Display for IdentityPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            PatternKind::Any => f.write_str("*"),
            PatternKind::Exact(identity) => f.write_str(identity),
            PatternKind::UriPrefix(prefix) => write!(f, "{prefix}*"),
            PatternKind::DnsSuffix(suffix) => write!(f, "*{suffix}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn matches(pattern: &str, identity: &str) -> bool {
        let pattern: IdentityPattern = pattern.parse().expect("the pattern is valid");
        assert_eq!(pattern.to_string().parse(), Ok(pattern.clone()), "`Display` and `FromStr` agree");
        pattern.matches(&Identity::new(identity))
    }

    #[test]
    fn matches_exactly_the_identities_that_the_pattern_describes() {
        assert!(matches("spiffe://prod/a", "spiffe://prod/a"));
        assert!(!matches("spiffe://prod/a", "spiffe://prod/a/b"));
        assert!(!matches("spiffe://prod/a", "spiffe://prod/A"));
        assert!(matches("spiffe://prod/*", "spiffe://prod/a/b"));
        assert!(!matches("spiffe://prod/*", "spiffe://prod/"));
        assert!(!matches("spiffe://prod/*", "spiffe://production/a"));
        assert!(matches("*.internal", "db.eu.internal"));
        assert!(!matches("*.internal", ".internal"));
        assert!(!matches("*.internal", "db.internal.evil"));
        assert!(!matches("*.internal", "spiffe://evil/x.internal"));
        assert!(matches("*", "db"));
        assert!(matches(" spiffe://prod/a\n", "spiffe://prod/a"));
        assert!(matches("spiffe://prod/* ", "spiffe://prod/a"));
    }

    #[test]
    fn a_dns_name_with_capital_letters_matches_the_lower_case_name_of_a_certificate() {
        assert!(matches("DB.Internal", "db.internal"));
        assert!(matches("*.Internal", "db.internal"));
        assert!(!matches("spiffe://prod/A.b", "spiffe://prod/a.b"), "URIs are case-sensitive");
        assert!(!matches("ann@Example.com", "ann@example.com"), "this is not a DNS name");
        assert!(!matches("ann.lee", "Ann.Lee"), "the names of other sources are case-sensitive");
    }

    #[test]
    fn rejects_patterns_that_could_match_more_than_intended() {
        for pattern in ["", "spiffe://*", "spiffe://prod/a*", "*internal", "a*b", "spiffe://*/a", "*.*", "**"]
        {
            let error = pattern.parse::<IdentityPattern>().expect_err(pattern).to_string();
            assert!(error.starts_with(&format!("`{pattern}` is not a valid identity pattern")), "{error}");
        }
    }
}
