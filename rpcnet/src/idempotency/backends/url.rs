//! The settings in the URL of a store. Errors and warnings contain no values, because a typing error can make the password one.

use std::{collections::BTreeSet, str::FromStr, time::Duration};

use crate::{
    base::text::{has_months, unquote},
    idempotency::values::{CacheLimits, WhenFull},
};

/// Leaves room for `rpcnet_` in a name of PostgreSQL.
const NAMESPACE_BYTES_MAX: usize = 48;

/// A URL from which a store takes its parameters. The rest belongs to the driver.
pub struct StoreUrl<'a> {
    base: &'a str,
    /// The encoded parameters that were not taken.
    parameters: Vec<&'a str>,
    /// All parameters.
    query: &'a str,
    fragment: &'a str,
    known_names: Vec<&'static str>,
}

impl<'a> StoreUrl<'a> {
    /// Splits a URL, without the white space and quotes around it.
    pub fn new(url: &'a str) -> Self {
        let url = unquote(url);
        let (base, query) = url.split_once('?').unwrap_or((url, ""));
        let (query, fragment) = query.split_at(query.find('#').unwrap_or(query.len()));

        let parameters = query.split('&').filter(|parameter| !parameter.is_empty()).collect();
        Self { base, parameters, query, fragment, known_names: Vec::new() }
    }

    /// Returns the part before the parameters.
    pub fn base(&self) -> &'a str {
        self.base
    }

    /// Returns the last value of a parameter.
    pub fn get(&self, name: &str) -> Option<String> {
        self.parameters.iter().rev().find_map(|parameter| value_of(parameter, name))
    }

    /// Removes a parameter, and returns its last value.
    pub fn take(&mut self, name: &'static str) -> Option<String> {
        let value = self.get(name);
        if self.parameters.iter().filter_map(|other| value_of(other, name)).any(|other| Some(other) != value)
        {
            warn(name, "has several values, and only the last one counts: remove the others");
        }

        self.known_names.push(name);
        self.parameters.retain(|parameter| value_of(parameter, name).is_none());
        value
    }

    /// Removes the parameter `owner`, and returns the name of its cluster.
    pub fn take_owner(&mut self) -> Result<Option<String>, String> {
        match self.take("owner") {
            Some(name) if name.is_empty() => {
                Err("the parameter `owner` of the URL is empty: set it to the name of a cluster".to_owned())
            }
            owner => Ok(owner),
        }
    }

    /// Sets a duration. A number without a unit counts as seconds, as in the URLs of other clients.
    pub fn set_duration(&mut self, name: &'static str, setting: &mut Duration) -> Result<(), String> {
        self.set(name, setting, "a duration, such as `500ms`, `3s` or `1h`", parse_duration)
    }

    /// Sets a number.
    pub fn set_number<T: FromStr>(&mut self, name: &'static str, setting: &mut T) -> Result<(), String> {
        self.set(name, setting, "a whole number in the range of the setting", |text| text.parse().ok())
    }

    /// Sets a value that is `true` or `false`.
    pub fn set_flag(&mut self, name: &'static str, setting: &mut bool) -> Result<(), String> {
        self.set_choice(name, setting, [("true", true), ("false", false)])
    }

    /// Sets one of two values by its name.
    pub fn set_choice<T: Copy>(
        &mut self,
        name: &'static str,
        setting: &mut T,
        choices: [(&str, T); 2],
    ) -> Result<(), String> {
        let expected = format!("`{}` or `{}`", choices[0].0, choices[1].0);
        let parse = |text: &str| Some(choices.iter().find(|(word, _)| text.eq_ignore_ascii_case(word))?.1);
        self.set(name, setting, &expected, parse)
    }

    /// Sets each limit that the URL names.
    pub fn set_limits(&mut self, limits: &mut CacheLimits) -> Result<(), String> {
        // Elsewhere, 0 often means "no limit". Here it would keep no record.
        let positive = |text: &str| parse_duration(text).filter(|window| !window.is_zero());
        limits.is_window_chosen |= self.get("window").is_some();
        self.set("window", &mut limits.window, "a duration above 0, such as `5min` or `1h`", positive)?;

        self.set_number("entries_max", &mut limits.entries_max)?;
        self.set_number("bytes_max", &mut limits.bytes_max)?;
        self.set_number("response_bytes_max", &mut limits.response_bytes_max)?;
        self.set_number("caller_percent", &mut limits.caller_percent)?;

        let choices = [("strict", WhenFull::Strict), ("best_effort", WhenFull::BestEffort)];
        self.set_choice("when_full", &mut limits.when_full, choices)
    }

    /// Returns the URL with the parameters that were not taken, and with another part before them.
    pub fn with_base(&self, base: &str) -> String {
        let separator = if self.parameters.is_empty() { "" } else { "?" };
        format!("{base}{separator}{}{}", self.parameters.join("&"), self.fragment)
    }

    /// Returns the name and the encoded text of each parameter that was not taken. The name is the one that the driver reads.
    pub fn parameters(&self) -> impl Iterator<Item = (String, &'a str)> {
        self.parameters.iter().filter_map(|text| {
            let on_one_line = text.replace(['\n', '\r', '\t'], "");
            Some((form_urlencoded::parse(on_one_line.as_bytes()).next()?.0.into_owned(), *text))
        })
    }

    /// Returns an error if a parameter was not taken, and is not one of `driver_names`. There, `[NAME]` stands for any index.
    ///
    /// The error has the position of the parameter, because its name can be the rest of a password with a `?` or a `&`.
    pub fn reject_unknown_parameters(&self, driver_names: &[&str]) -> Result<(), String> {
        let names = BTreeSet::from_iter(self.known_names.iter().chain(driver_names).copied());

        // As a part of the path or of the value before it, `sslmode=require` would have no effect.
        let path = self.base.rsplit('@').next().unwrap_or_default();
        let has_name_after =
            |text: &str, separator| names.iter().any(|name| text.contains(&format!("{separator}{name}=")));
        let fragment = path.split_once('#').map_or(self.fragment, |(_, fragment)| fragment);

        if fragment.contains('=')
            || "&;".chars().any(|separator| has_name_after(path, separator))
            || "?;".chars().any(|separator| has_name_after(self.query, separator))
        {
            return Err("the URL has a misplaced parameter: write `?name=value&name=value`".to_owned());
        }

        let is_known = |name: &str| {
            driver_names.iter().any(|known| match known.strip_suffix("NAME]") {
                Some(start) => name.starts_with(start),
                None => name == *known,
            })
        };
        let Some((_, unknown)) = self.parameters().find(|(name, _)| !is_known(name)) else { return Ok(()) };

        let position = self.query.split('&').take_while(|parameter| *parameter != unknown).count() + 1;
        let caution =
            if names.contains("namespace") { " (an added `namespace` selects other records)" } else { "" };

        Err(format!(
            "parameter {position} of the URL is unknown: remove it, or write `?name=value&name=value` with these names: {}{caution}",
            Vec::from_iter(names).join(", ")
        ))
    }

    fn set<T>(
        &mut self,
        name: &'static str,
        setting: &mut T,
        expected: &str,
        parse: impl FnOnce(&str) -> Option<T>,
    ) -> Result<(), String> {
        if let Some(text) = self.take(name) {
            let invalid = || format!("the parameter `{name}` of the URL is invalid: set it to {expected}");
            *setting = parse(text.trim()).ok_or_else(invalid)?;

            if has_months(&text) {
                warn(name, "has the unit `M`, which means months: write `min` for minutes, or else `months`");
            } else if parse_duration(text.trim()) == Some(Duration::ZERO) && name != "replicas" {
                warn(
                    name,
                    "is 0, which does not mean \"no limit\", so keyed calls or their repeats can fail: raise it",
                );
            }
        }
        Ok(())
    }
}

/// Warns if the last server that has opened a store has another window.
///
/// A store has one time up to which records may be gone, and the shortest window advances it. A server cannot rely on its own window
/// instead, because its earlier version can have written the record with a shorter one.
pub fn warn_about_other_window(window: Duration, previous: Option<Duration>) {
    let Some(previous) = previous.filter(|previous| previous.as_millis() != window.as_millis()) else {
        return;
    };
    tracing::warn!(
        ?window,
        ?previous,
        "another worker has opened this store with another `window`: unless this one replaces it, steps and retries that have no \
         record are refused after the shorter window; give both services the same `window`, or each its own `namespace`"
    );
}

fn warn(parameter: &str, problem: &str) {
    tracing::warn!(parameter, "a parameter in the URL of the store {problem}");
}

fn parse_duration(text: &str) -> Option<Duration> {
    let seconds = text.parse().ok().and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    seconds.or_else(|| humantime::parse_duration(text).ok())
}

fn value_of(parameter: &str, name: &str) -> Option<String> {
    let (found, value) = form_urlencoded::parse(parameter.as_bytes()).next()?;
    (found == name).then(|| value.into_owned())
}

/// Returns the name of a namespace in the database: a schema of PostgreSQL, or a hash tag of Redis. It needs no escaping.
pub fn namespace_name(namespace: &str) -> Result<String, String> {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_';

    if (1..=NAMESPACE_BYTES_MAX).contains(&namespace.len()) && namespace.bytes().all(is_allowed) {
        Ok(format!("rpcnet_{namespace}"))
    } else {
        Err(format!(
            "the `namespace` is invalid: use 1 to {NAMESPACE_BYTES_MAX} of the characters a-z, 0-9 and _"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn takes_the_limits_and_leaves_the_rest_as_it_was_written() {
        let mut url = StoreUrl::new(
            " x://h?pass=a%26b&window=1&window=1h%2030m&entries_max=1&bytes_max=2&response_bytes_max=3&caller_percent=4\
             &when_full=best_effort#insecure\n",
        );
        let mut limits = CacheLimits::default();
        url.set_limits(&mut limits).unwrap();

        let expected = CacheLimits {
            window: Duration::from_secs(5_400),
            entries_max: 1,
            bytes_max: 2,
            response_bytes_max: 3,
            caller_percent: 4,
            when_full: WhenFull::BestEffort,
            is_window_chosen: true,
        };
        assert_eq!(limits, expected);
        assert_eq!(url.with_base(url.base()), "x://h?pass=a%26b#insecure");
    }

    #[test]
    fn an_invalid_value_is_rejected_with_the_name_of_its_parameter_only() {
        for parameter in
            ["window=secret", "window=-1", "window=0", "window", "caller_percent=256", "when_full=secret"]
        {
            let error = StoreUrl::new(&format!("x://h?{parameter}"))
                .set_limits(&mut CacheLimits::default())
                .unwrap_err();
            assert!(
                error.contains(parameter.split('=').next().unwrap()) && !error.contains("secret"),
                "{error}"
            );
        }
    }

    #[test]
    fn an_unknown_parameter_is_rejected_with_its_position_and_the_known_names() {
        let check = |query: &str| {
            let text = format!("x://h?window=1h&{query}");
            let mut url = StoreUrl::new(&text);
            url.take("window");
            url.reject_unknown_parameters(&["user", "options[NAME]"])
        };

        for query in ["", "user=a&options[b]=c", "user=a#insecure", "user=a?b=c"] {
            assert_eq!(check(query), Ok(()), "{query}");
        }
        for query in ["secret=1", "secret", "window:secret", "user[secret]=1&user=a"] {
            let error = check(query).unwrap_err();
            assert!(error.starts_with("parameter 2 ") && !error.contains("secret"), "{error}");
            assert!(error.ends_with("options[NAME], user, window"), "{error}");
        }
        for query in ["user=a#window=2h", "user=a?window=2h", "user=a;window=2h"] {
            assert!(check(query).unwrap_err().contains("misplaced parameter"), "{query}");
        }
        for url in ["x://h/db#usr=a", "x://h/db&user=a", "x://h/db;user=a"] {
            assert!(StoreUrl::new(url).reject_unknown_parameters(&["user"]).is_err(), "{url}");
        }
        assert_eq!(StoreUrl::new("x://ann:a;user=b@h/db").reject_unknown_parameters(&["user"]), Ok(()));
    }

    #[test]
    fn a_namespace_needs_no_escaping() {
        assert_eq!(namespace_name("shop_2").unwrap(), "rpcnet_shop_2");
        for invalid in ["", "Shop", "a b", "a;b", "a}b", &"x".repeat(49)] {
            assert!(namespace_name(invalid).is_err(), "{invalid}");
        }
    }
}
