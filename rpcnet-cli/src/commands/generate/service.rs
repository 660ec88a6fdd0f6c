//! The part of a service that a client can call, and the identifiers of its types.

use std::collections::{BTreeMap, BTreeSet};

use rpcnet::{
    CallKind, Idempotency,
    schema::plain::{Form, Member, NamedType, PlainMethod, PlainService, Shape},
    workspace::{ResumeMark, Verb},
};

use super::syntax::{pascal_case, path_segment, unique_names};
use crate::catalog::find_json_name;

#[derive(Default)]
pub(super) struct Service {
    pub(super) name: String,
    pub(super) docs: String,
    pub(super) methods: BTreeMap<String, PlainMethod>,
    /// The types that the methods use.
    pub(super) types: BTreeMap<String, NamedType>,
    /// The types of the shared module, with their identifiers there.
    pub(super) shared: BTreeMap<String, String>,
    /// A message for each method that a client cannot call, or whose stream it cannot resume.
    pub(super) left_out: Vec<String>,
}

/// The identifiers of a method in its client.
pub(super) struct MethodNames<'s> {
    pub(super) method: &'s PlainMethod,
    /// The path below `/api`.
    pub(super) path: String,
    pub(super) call: String,
    /// The `start` and the `status` of a durable method.
    verbs: Vec<(Verb, String)>,
}

impl MethodNames<'_> {
    /// Returns the identifier of the call, and that of each verb.
    pub(super) fn all(&self) -> impl Iterator<Item = (Option<Verb>, &str)> {
        let verbs = self.verbs.iter().map(|(verb, name)| (Some(*verb), name.as_str()));
        [(None, self.call.as_str())].into_iter().chain(verbs)
    }

    /// Returns the comment of the call or of a verb. `error` is the sentence about the exception of the call.
    pub(super) fn docs(&self, verb: Option<Verb>, error: Option<String>) -> String {
        let call = &self.call;
        match (verb, error) {
            (None, None) => self.method.docs.clone(),
            (None, Some(error)) => format!("{}\n\n{error}", self.method.docs),
            (Some(Verb::Start), _) => {
                format!(
                    "Stores a request of `{call}`, which the workers then finish. Returns its request id."
                )
            }
            (Some(Verb::Status), _) => {
                format!("Returns the state of a request of `{call}`, and starts nothing.")
            }
        }
    }
}

/// The `#[rpc(resume)]` of a method, with the names in JSON.
pub(super) struct Resume<'s> {
    pub(super) mark: ResumeMark,
    pub(super) argument: &'s str,
    pub(super) keeps_all: bool,
    pub(super) cursor: Option<&'s str>,
}

/// The identifiers of the types and exceptions of a module. All start with a capital letter, and no other identifier does.
pub(super) struct TypeNames<'s> {
    pub(super) types: BTreeMap<&'s str, String>,
    pub(super) exceptions: BTreeMap<&'s Shape, String>,
}

impl Service {
    pub(super) fn new(name: &str, plain: PlainService) -> Self {
        let PlainService { docs, mut methods, mut types, .. } = plain;

        let mut left_out = Vec::new();
        methods.retain(|method_name, method| {
            let obstacle = obstacle(name, method_name, method);
            left_out.extend(obstacle.map(|obstacle| format!("{name}/{method_name} is left out: {obstacle}")));
            obstacle.is_none()
        });

        let roots = methods.values().flat_map(|method| {
            method
                .arguments
                .iter()
                .map(|argument| &argument.shape)
                .chain([&method.result])
                .chain(&method.error)
        });
        let used = visit(&types, roots.collect(), |_| {});
        types.retain(|name, _| used.contains(name));

        let mut service = Self { name: name.to_owned(), docs, methods, types, ..Self::default() };
        for (method_name, method) in &service.methods {
            if method.resume.is_some() && service.resume(method).is_none() {
                left_out.push(format!(
                    "the stream of {name}/{method_name} is not resumed: its position is a `Vec<u8>`, or serde renames or hides its cursor"
                ));
            }
        }
        service.left_out = left_out;
        service
    }

    /// Returns how the stream of a method continues, or `None` if a client cannot resume it.
    pub(super) fn resume<'s>(&'s self, method: &'s PlainMethod) -> Option<Resume<'s>> {
        let name = method.resume.as_deref()?;
        let argument = method.arguments.iter().find(|argument| argument.name == name)?;

        let keeps_all = match self.resolve(&argument.shape) {
            Shape::List(_) => true,
            Shape::Binary => return None,
            _ => false,
        };
        let cursor = match &method.cursor {
            Some(field) => Some(self.member_name(&method.result, field)?),
            None => None,
        };
        Some(Resume {
            mark: ResumeMark::continuation(name, method.cursor.as_deref()),
            argument: name,
            keeps_all,
            cursor,
        })
    }

    /// Returns the name in JSON of a field of a struct.
    fn member_name<'s>(&'s self, shape: &'s Shape, field: &str) -> Option<&'s str> {
        let Shape::Named(name) = self.resolve(shape) else { return None };
        let Form::Object { members, .. } = &self.types[name].form else { return None };

        find_json_name(members.iter().map(|member| member.name.as_str()), field)
    }

    pub(super) fn client_name(&self) -> String {
        format!("{}Client", pascal_case(&self.name, "Service"))
    }

    /// Names the verbs last, so that a method such as `place_start` keeps its identifier.
    pub(super) fn method_names(
        &self,
        convert: fn(&str, &str) -> String,
        reserved: &[&str],
    ) -> Vec<MethodNames<'_>> {
        let convert = |name: &str| convert(name, "call");
        let calls = unique_names(self.methods.keys().map(String::as_str), convert, reserved);

        let durable = self.methods.iter().filter(|(_, method)| method.durable);
        let verbs = durable.flat_map(|(name, _)| Verb::ALL.map(|verb| format!("{name}_{}", verb.as_str())));
        let verbs = Vec::from_iter(verbs);
        let taken = Vec::from_iter(reserved.iter().copied().chain(calls.iter().map(String::as_str)));
        let mut verbs = unique_names(verbs.iter().map(String::as_str), convert, &taken).into_iter();

        let names = self.methods.iter().zip(calls).map(|((name, method), call)| MethodNames {
            method,
            path: format!("{}/{}", path_segment(&self.name), path_segment(name)),
            call,
            verbs: if method.durable { Verb::ALL.into_iter().zip(&mut verbs).collect() } else { Vec::new() },
        });
        names.collect()
    }

    pub(super) fn type_names(&self, reserved: &[&str]) -> TypeNames<'_> {
        let names = self.types.keys().map(String::as_str);
        let identifiers = unique_names(names.clone(), |name| pascal_case(name, "Type"), reserved);

        // An exception has the name of its error type, or else that of the first method with this error.
        let mut errors = BTreeMap::new();
        for (method_name, method) in &self.methods {
            let Some(error) = &method.error else { continue };
            let name = if let Shape::Named(name) = error { name } else { method_name };
            errors.entry(error).or_insert(name.as_str());
        }

        let taken = Vec::from_iter(reserved.iter().copied().chain(identifiers.iter().map(String::as_str)));
        let exception_name = |name: &str| pascal_case(name, "Type") + "Exception";
        let exceptions = unique_names(errors.values().copied(), exception_name, &taken);

        TypeNames {
            types: names.zip(identifiers).collect(),
            exceptions: errors.into_keys().zip(exceptions).collect(),
        }
    }

    /// Returns whether `test` is true for a shape or for a part of it, also inside of named types.
    pub(super) fn contains(&self, shape: &Shape, test: impl Fn(&Shape) -> bool) -> bool {
        let mut is_found = false;
        visit(&self.types, vec![shape], |shape| is_found |= test(shape));
        is_found
    }

    /// Returns the shape behind any aliases.
    pub(super) fn resolve<'s>(&'s self, mut shape: &'s Shape) -> &'s Shape {
        while let Shape::Named(name) = shape
            && let Form::Alias(target) = &self.types[name].form
        {
            shape = target;
        }
        shape
    }

    /// Returns whether the keys of a map are any strings.
    pub(super) fn is_text_key(&self, key: &Shape) -> bool {
        matches!(self.resolve(key), Shape::Text(_) | Shape::Char | Shape::Any)
    }
}

fn obstacle(service: &str, name: &str, method: &PlainMethod) -> Option<&'static str> {
    if !matches!(method.kind, CallKind::Unary | CallKind::ServerStreaming) {
        return Some("it takes a stream, which HTTP clients cannot send");
    }
    [service, name]
        .iter()
        .any(|name| ["", ".", ".."].contains(name))
        .then_some("a URL cannot contain its name")
}

/// Returns the name that the runtimes have for the retry rule of a method.
pub(super) fn retry_rule(method: &PlainMethod) -> Option<&'static str> {
    match method.idempotency {
        Idempotency::Read => Some("read"),
        Idempotency::Idempotent => Some("idempotent"),
        Idempotency::Keyed => Some("keyed"),
        _ => None,
    }
}

/// Returns whether a member can be absent in a request or in a response.
pub(super) fn is_optional(member: &Member) -> bool {
    !member.is_required || member.may_be_omitted
}

/// Visits the shapes and all their parts. Returns the names that it met.
fn visit<'s>(
    types: &'s BTreeMap<String, NamedType>,
    mut pending: Vec<&'s Shape>,
    mut visitor: impl FnMut(&Shape),
) -> BTreeSet<String> {
    let mut names = BTreeSet::new();

    while let Some(shape) = pending.pop() {
        visitor(shape);

        match shape {
            Shape::Nullable(content) | Shape::List(content) => pending.push(content),
            Shape::Tuple(elements) => pending.extend(elements),
            Shape::Map(key, value) => pending.extend([&**key, &**value]),
            Shape::Named(name) if names.insert(name.clone()) => match &types[name].form {
                Form::Alias(target) => pending.push(target),
                Form::Object { members, rest } => {
                    pending.extend(members.iter().map(|member| &member.shape).chain(rest));
                }
                Form::Union { variants, .. } => pending.extend(variants),
                Form::Strings(_) => {}
            },
            _ => {}
        }
    }
    names
}
