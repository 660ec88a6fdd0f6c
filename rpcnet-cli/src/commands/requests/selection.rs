//! The requests that the arguments select, and the texts for a selection without a match.

use std::{collections::BTreeSet, time::Duration};

use clap::ArgMatches;
use rpcnet::{
    Identity,
    requests::{RequestFilter, RequestInfo, RequestState, id_of_key},
    workspace::{HttpKey, text},
};
use uuid::Uuid;

use super::stores::{Found, Stores};
use crate::{
    connection::value,
    output::{shell_word, units},
};

pub(super) const STATES: [RequestState; 5] = [
    RequestState::Running,
    RequestState::Waiting,
    RequestState::Refused,
    RequestState::Held,
    RequestState::Cancelled,
];

/// The filters of a command.
pub(super) struct Selection {
    pub(super) method: Option<String>,
    pub(super) filter: RequestFilter,
}

impl Selection {
    pub(super) fn of(arguments: &ArgMatches) -> Self {
        let name = |flag| value(arguments, flag).map(|name| clean(name).to_owned());
        let state = value(arguments, "state");

        let mut filter = RequestFilter::default();
        filter.state = STATES
            .into_iter()
            .find(|known| state.is_some_and(|name| name.eq_ignore_ascii_case(known.as_str())));
        filter.caller = name("caller");
        filter.step = name("step");
        filter.older_than = arguments.try_get_one::<Duration>("older-than").ok().flatten().copied();

        Self { method: name("method"), filter }
    }

    /// Returns the only request with this request id, key or `Idempotency-Key`. `stores` are those of the selected method.
    pub(super) async fn locate(&self, stores: &mut Stores<'_>, id: &str) -> rpcnet::Result<Found> {
        let found = self.search(stores, id).await?;
        if let Some(found) = found {
            stores.note_unreadable();
            return Ok(found);
        }

        let id = clean(id);
        if let Some(failure) = stores.failure() {
            return Err(format!("cannot tell whether request {id} exists: {failure}").into());
        }

        let unfiltered = Self { method: None, filter: RequestFilter::default() };
        if let Some(flags) = self.flags()
            && let Ok(Some(Found { request, .. })) = unfiltered.search(&mut stores.select(None), id).await
        {
            let caller = request.caller.map(|name| format!(" and the caller {name}")).unwrap_or_default();
            let method = request.method;
            return Err(
                format!("request {id} does not match {flags}: it has the method {method}{caller}").into()
            );
        }
        Err(self.unknown_request(id).into())
    }

    async fn search(&self, stores: &mut Stores<'_>, id: &str) -> rpcnet::Result<Option<Found>> {
        let caller = self.filter.caller.as_deref();

        // Quotes and blanks can be part of a key.
        let texts = [id, clean(id)];
        let mut tried = BTreeSet::<Uuid>::new();

        // Only the derived id selects among clients with equal keys, and a request of release 0.2.5 has no other.
        let client = caller.map(Identity::new);
        let derived = texts.map(|text| (HttpKey::new(text).request_id(client.as_ref()), None));

        for (id, caller) in derived.into_iter().chain(texts.map(|text| (id_of_key(text), caller))) {
            if tried.insert(id)
                && let Some(found) = stores.locate(id).await?
                && (caller.is_none() || found.request.caller.as_deref() == caller)
            {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    fn unknown_request(&self, id: &str) -> String {
        let flags = self.flags().map(|flags| format!(" with {flags}")).unwrap_or_default();
        let caller_hint = match self.filter.caller {
            Some(_) => "",
            None => " For the key of an HTTP client that such a worker has stored, add --caller NAME.",
        };

        format!(
            "no request has the id or key {id:?}{flags}: it has never arrived, or has ended and is no longer kept\n\
             A worker of release 0.2.5 shows no finished request.{caller_hint}"
        )
    }

    /// Returns the text for an empty list.
    pub(super) async fn describe_empty_list(&self, stores: &Stores<'_>) -> String {
        if stores.failure().is_some() {
            return "the list is incomplete, because not all stores were read".to_owned();
        }
        let Some(flags) = self.flags() else { return "no request is open".to_owned() };

        let open = stores.select(None).list(&RequestFilter::default(), Stores::PAGE_REQUESTS_MAX, None).await;
        let open =
            Vec::from_iter(open.into_iter().flat_map(|page| page.requests).map(|(_, request)| request));
        if open.is_empty() {
            return format!("no request matches {flags}");
        }

        let names = |name: fn(&RequestInfo) -> Option<&str>| {
            units::list(BTreeSet::from_iter(open.iter().filter_map(name).map(shell_word)))
        };
        format!(
            "no request matches {flags}, but others are open; the filters need whole names, without `*`\n\
             methods: {}\ncallers: {}\nfailed steps: {}",
            names(|request| Some(request.method.as_str())),
            names(|request| request.caller.as_deref()),
            names(|request| request.step.as_deref()),
        )
    }

    /// Returns the filters as they are typed, or `None` without any.
    fn flags(&self) -> Option<String> {
        let RequestFilter { state, caller, step, older_than, .. } = &self.filter;
        let flags = [
            ("method", self.method.clone()),
            ("state", state.map(|state| state.as_str().to_owned())),
            ("caller", caller.clone()),
            ("step", step.clone()),
            ("older-than", older_than.map(|age| humantime::format_duration(age).to_string())),
        ];

        let flags =
            flags.into_iter().filter_map(|(flag, text)| Some(format!("--{flag} {}", shell_word(&text?))));
        Some(Vec::from_iter(flags).join(" ")).filter(|flags| !flags.is_empty())
    }
}

/// Removes the blanks and the pair of quotes that come along with a name from a log or from JSON.
pub(super) fn clean(name: &str) -> &str {
    let name = text::trim(name);
    let quoted = name.strip_prefix(text::is_quote).and_then(|rest| rest.strip_suffix(text::is_quote));
    quoted.map_or(name, text::trim)
}
