//! Selects the kind of limit that each method has.

use std::sync::Arc;

use super::{
    access::MethodPattern,
    bind_error::BindError,
    router::{Route, Router, list_names},
};

/// The kind of limit of a method.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LimitKind {
    Automatic,
    /// The group with this index in [`Router::slots`].
    Slots(usize),
    Off,
}

impl Router {
    /// Turns the automatic limit off for the methods that match `methods`.
    pub(super) fn turn_automatic_limit_off(&mut self, methods: &str) -> Result<(), BindError> {
        let pattern = MethodPattern::new(methods);

        // `*` cannot be misspelled, so it may come before the first service.
        if !matches!(pattern, MethodPattern::All) && !self.has_match(&pattern) {
            let available = list_names(self.own_routes());
            return Err(BindError::InvalidLimitPattern { methods: methods.to_owned(), available });
        }

        self.without_automatic_limit.push(pattern);
        Ok(())
    }

    pub(super) fn limit_kind(&self, route: &Route) -> LimitKind {
        // The client determines how long an upload takes.
        let is_upload = route.method.is_some_and(|method| method.descriptor.kind.has_request_stream());

        match self.limit_in_code(&route.name) {
            LimitKind::Automatic if is_upload => LimitKind::Off,
            kind => kind,
        }
    }

    fn limit_in_code(&self, method: &str) -> LimitKind {
        match self.slots.iter().position(|group| group.matches(method)) {
            Some(group) => LimitKind::Slots(group),
            None if self.without_automatic_limit.iter().any(|off| off.matches(method)) => LimitKind::Off,
            None => LimitKind::Automatic,
        }
    }

    /// Returns the methods of the program. Those of RpcNet never have a limit.
    pub(super) fn own_routes(&self) -> impl Iterator<Item = &Arc<Route>> {
        self.routes().filter(|route| !route.is_built_in())
    }

    pub(super) fn has_match(&self, pattern: &MethodPattern) -> bool {
        self.own_routes().any(|route| pattern.matches(&route.name))
    }
}
