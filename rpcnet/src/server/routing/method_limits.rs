//! Selects the kind of limit that each method has.

use std::{
    collections::BTreeMap,
    sync::{Arc, OnceLock},
};

use tracing::warn;

use super::{
    access::MethodPattern,
    route::Route,
    router::{Router, list_names},
    slots::SlotGroup,
};
use crate::server::{
    admission::{Admission, LimitKind},
    bind_error::BindError,
};

/// The variable of `rpcnet-app` that overrides the limits. It is also the name of its slots, so that errors show their origin.
pub const LIMITS_VARIABLE: &str = "RPCNET_METHOD_LIMITS";

/// An entry of [`LIMITS_VARIABLE`]: patterns, and the number of slots that their methods share. `None` turns their limit off.
pub type LimitOverride = (Vec<String>, Option<usize>);

/// The patterns with which an operator overrides the limit of each method, by its name.
pub(crate) type LimitPatterns = BTreeMap<String, String>;

/// The limits that the program and its operator have set for methods.
#[derive(Debug, Default)]
pub(crate) struct MethodLimits {
    slots: Vec<SlotGroup>,
    without_automatic_limit: Vec<MethodPattern>,
    /// The limits of the operator, which win over those of the program.
    overrides: BTreeMap<MethodPattern, LimitKind>,
    /// Shared with the handles of the server. Set only in an app.
    pub(crate) patterns: Arc<OnceLock<LimitPatterns>>,
}

impl MethodLimits {
    /// Adds slots for methods of `router`.
    pub(crate) fn add_slots(&mut self, router: &Router, group: SlotGroup) -> Result<(), BindError> {
        if let Some(problem) = group.find_problem(router, &self.slots) {
            return Err(BindError::InvalidSlots { name: group.name.to_string(), problem });
        }

        self.slots.push(group);
        Ok(())
    }

    /// Turns the automatic limit off for the methods that match `methods`.
    pub(crate) fn turn_automatic_limit_off(
        &mut self,
        router: &Router,
        methods: &str,
    ) -> Result<(), BindError> {
        let pattern = MethodPattern::new(methods);

        // `*` cannot be misspelled, so it may come before the first service.
        if !matches!(pattern, MethodPattern::All) && !router.has_match(&pattern) {
            let available = list_names(router.own_routes());
            return Err(BindError::InvalidLimitPattern { methods: methods.to_owned(), available });
        }

        self.without_automatic_limit.push(pattern);
        Ok(())
    }

    /// Replaces the limits that the program has set. The server must have all its methods and slots.
    pub(crate) fn override_limits(&mut self, router: &Router, entries: &[LimitOverride]) {
        for (patterns, count) in entries {
            let mut kind = LimitKind::Off;
            if let Some(count) = count {
                kind = LimitKind::Slots(self.slots.len());
                self.slots.push(SlotGroup::new(LIMITS_VARIABLE, *count, patterns.iter().map(String::as_str)));
            }

            for text in patterns {
                // Only a warning, because several programs can share one value.
                if !router.has_match(&MethodPattern::new(text)) {
                    let methods = list_names(router.own_routes());
                    warn!(
                        pattern = text,
                        methods, "{LIMITS_VARIABLE}: no method matches; check the spelling"
                    );
                }
                self.overrides.insert(MethodPattern::new(text), kind);
            }
        }

        self.report_overrides(router);
    }

    /// Gives each method of the program its limit. Those of RpcNet have none, so that a full server can still be examined.
    pub(crate) fn apply(&self, router: &Router, admission: &Admission) {
        let mut methods = Vec::new();
        for route in router.own_routes() {
            // A method with aliases has several entries.
            if route.admission_index.set(methods.len()).is_ok() {
                methods.push((route.name.clone(), self.kind_of(route)));
            }
        }

        let slots = Vec::from_iter(self.slots.iter().map(|group| (Arc::clone(&group.name), group.count)));
        admission.add_methods(&methods, &slots);
    }

    /// Logs the slots that methods have lost, and passes the patterns of each method's limit to the handles of the server.
    fn report_overrides(&self, router: &Router) {
        let mut patterns = BTreeMap::new();

        for route in router.own_routes() {
            let method = &*route.name;
            let is_in_code = |group: &SlotGroup| &*group.name != LIMITS_VARIABLE && group.matches(method);
            if self.find_override(method).is_some() && self.slots.iter().any(is_in_code) {
                warn!(method, "{LIMITS_VARIABLE} replaces the slots that the program has set");
            }

            // An entry for the method alone would take it out of its group.
            let text = match self.kind_of(route) {
                LimitKind::Slots(group) => self.remaining_patterns(group),
                LimitKind::Automatic | LimitKind::Off => method.to_owned(),
            };
            patterns.insert(method.to_owned(), text);
        }
        self.patterns.get_or_init(|| patterns);
    }

    /// Returns the patterns of a group, without those that another entry overrides. Repeating them would undo that entry.
    fn remaining_patterns(&self, group: usize) -> String {
        let remains =
            |text: &&str| self.find_override(text).is_none_or(|kind| kind == LimitKind::Slots(group));
        Vec::from_iter(self.slots[group].joined_patterns().split('+').filter(remains)).join("+")
    }

    fn kind_of(&self, route: &Route) -> LimitKind {
        // The client determines how long an upload takes.
        let is_upload = route.method.is_some_and(|method| method.descriptor.kind.has_request_stream());
        let is_off = self.without_automatic_limit.iter().any(|pattern| pattern.matches(&route.name));
        let default = if is_upload || is_off { LimitKind::Off } else { LimitKind::Automatic };

        let slots = self.slots.iter().position(|group| group.matches(&route.name)).map(LimitKind::Slots);
        self.find_override(&route.name).or(slots).unwrap_or(default)
    }

    /// Returns the override with the most specific pattern, which is the last one in the order of the patterns.
    fn find_override(&self, method: &str) -> Option<LimitKind> {
        self.overrides.iter().rfind(|(pattern, _)| pattern.matches(method)).map(|(_, kind)| *kind)
    }
}
