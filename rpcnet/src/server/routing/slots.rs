//! A fixed number of calls that one method or a group of methods runs at once.

use std::sync::Arc;

use super::{
    access::MethodPattern,
    router::{Router, list_names},
};
use crate::server::bind_error::BindError;

/// The slots of [`ServerBuilder::slots`](crate::ServerBuilder::slots).
#[derive(Debug)]
pub(crate) struct SlotGroup {
    pub(crate) name: Arc<str>,
    pub(crate) count: usize,
    /// Each pattern with its text.
    methods: Vec<(MethodPattern, String)>,
}

impl SlotGroup {
    pub(crate) fn new<'a>(name: &str, count: usize, methods: impl IntoIterator<Item = &'a str>) -> Self {
        let methods = methods.into_iter().map(|text| (MethodPattern::new(text), text.to_owned())).collect();
        Self { name: name.into(), count, methods }
    }

    pub(crate) fn matches(&self, method: &str) -> bool {
        self.methods.iter().any(|(pattern, _)| pattern.matches(method))
    }

    /// Returns the patterns as in an entry of `RPCNET_METHOD_LIMITS`.
    pub(crate) fn joined_patterns(&self) -> String {
        Vec::from_iter(self.methods.iter().map(|(_, text)| text.as_str())).join("+")
    }

    /// Adds the slots to a server that has their methods.
    pub(crate) fn add_to(self, router: &mut Router) -> Result<(), BindError> {
        if let Some(problem) = self.find_problem(router) {
            return Err(BindError::InvalidSlots { name: self.name.to_string(), problem });
        }

        router.slots.push(self);
        Ok(())
    }

    fn find_problem(&self, router: &Router) -> Option<String> {
        let routes = || router.own_routes();
        if self.count == 0 || self.methods.is_empty() {
            return Some("they need at least one slot and one method".to_owned());
        }
        if router.slots.iter().any(|other| other.name == self.name) {
            return Some(
                "the name is used twice; list all methods that share the slots in one call".to_owned(),
            );
        }

        if let Some((_, text)) = self.methods.iter().find(|(pattern, _)| !router.has_match(pattern)) {
            return Some(format!("no method matches `{text}`; the server has {}", list_names(routes())));
        }

        routes().filter(|route| self.matches(&route.name)).find_map(|route| {
            let other = router.slots.iter().find(|other| other.matches(&route.name))?;
            Some(format!(
                "{} already has the slots `{}`; a method can have only one group",
                route.name, other.name
            ))
        })
    }
}
