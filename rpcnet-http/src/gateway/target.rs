//! The method that a path names.

use axum::http::Uri;
use rpcnet::workspace::Verb;

/// A method, or the `start` or the `status` of a durable one.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Target<'p> {
    /// The name in the form `Service/method`.
    pub(crate) method: &'p str,
    pub(crate) verb: Option<Verb>,
}

impl<'p> Target<'p> {
    /// Reads a path below `/api`, without decoding it.
    pub(crate) fn of(uri: &'p Uri) -> Option<Self> {
        Self::parse(uri.path().strip_prefix("/api/")?)
    }

    /// Reads `Service/method` or `Service/method/verb`.
    pub(crate) fn parse(path: &'p str) -> Option<Self> {
        if is_method_name(path) {
            return Some(Self { method: path, verb: None });
        }

        let (method, last) = path.rsplit_once('/')?;
        let verb = Verb::ALL.into_iter().find(|verb| verb.as_str() == last)?;
        is_method_name(method).then_some(Self { method, verb: Some(verb) })
    }
}

fn is_method_name(name: &str) -> bool {
    name.split_once('/')
        .is_some_and(|(service, method)| !service.is_empty() && !method.is_empty() && !method.contains('/'))
}
