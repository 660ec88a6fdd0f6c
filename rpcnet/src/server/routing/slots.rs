//! A fixed number of calls that one method or a group of methods runs at once.

use std::sync::Arc;

use super::{
    access::MethodPattern,
    router::{Router, list_names},
};

/// The slots of [`ServerBuilder::slots`](crate::ServerBuilder::slots).
#[derive(Debug)]
pub(crate) struct SlotGroup {
    pub(super) name: Arc<str>,
    pub(super) count: usize,
    /// Each pattern with its text.
    methods: Vec<(MethodPattern, String)>,
}

impl SlotGroup {
    pub(crate) fn new<'a>(name: &str, count: usize, methods: impl IntoIterator<Item = &'a str>) -> Self {
        let methods = methods.into_iter().map(|text| (MethodPattern::new(text), text.to_owned())).collect();
        Self { name: name.into(), count, methods }
    }

    pub(super) fn matches(&self, method: &str) -> bool {
        self.methods.iter().any(|(pattern, _)| pattern.matches(method))
    }

    /// Returns the patterns as in an entry of `RPCNET_METHOD_LIMITS`.
    pub(super) fn joined_patterns(&self) -> String {
        Vec::from_iter(self.methods.iter().map(|(_, text)| text.as_str())).join("+")
    }

    /// Returns why a server with these methods and with the groups `others` cannot have the slots.
    pub(super) fn find_problem(&self, router: &Router, others: &[Self]) -> Option<String> {
        let routes = || router.own_routes();
        if self.count == 0 || self.methods.is_empty() {
            return Some("they need at least one slot and one method".to_owned());
        }
        if others.iter().any(|other| other.name == self.name) {
            return Some(
                "the name is used twice; list all methods that share the slots in one call".to_owned(),
            );
        }

        if let Some((_, text)) = self.methods.iter().find(|(pattern, _)| !router.has_match(pattern)) {
            return Some(format!("no method matches `{text}`; the server has {}", list_names(routes())));
        }

        routes().filter(|route| self.matches(&route.name)).find_map(|route| {
            let other = others.iter().find(|other| other.matches(&route.name))?;
            Some(format!(
                "{} already has the slots `{}`; a method can have only one group",
                route.name, other.name
            ))
        })
    }
}
