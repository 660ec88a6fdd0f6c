//! Writes the module of a service in Python.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
};

use rpcnet::{
    CallKind, Idempotency,
    schema::plain::{Form, Member, NamedType, PlainMethod, Shape},
    workspace::Verb,
};

use super::{
    Language,
    codecs::Codecs,
    service::{MethodNames, Service, TypeNames, is_optional, retry_rule},
    syntax::{distinct, indented, list, quoted, snake_case, unique_names, visible},
};

pub(super) const LANGUAGE: Language = Language {
    extension: "py",
    comment: "#",
    runtime: &[
        ("__init__", include_str!("../../../runtime/python/rpcnet/__init__.py")),
        ("blocking", include_str!("../../../runtime/python/rpcnet/blocking.py")),
        ("call", include_str!("../../../runtime/python/rpcnet/call.py")),
        ("channel", include_str!("../../../runtime/python/rpcnet/channel.py")),
        ("codec", include_str!("../../../runtime/python/rpcnet/codec.py")),
        ("errors", include_str!("../../../runtime/python/rpcnet/errors.py")),
        ("events", include_str!("../../../runtime/python/rpcnet/events.py")),
        ("history", include_str!("../../../runtime/python/rpcnet/history.py")),
        ("resume", include_str!("../../../runtime/python/rpcnet/resume.py")),
        ("retries", include_str!("../../../runtime/python/rpcnet/retries.py")),
        ("status", include_str!("../../../runtime/python/rpcnet/status.py")),
    ],
    package_file: Some("__init__.py"),
    reserved_modules: RESERVED,
    module,
};

const INDENT: &str = "    ";

/// The keywords, the modules that annotations use, the attribute `mro` of classes, and `l`, which linters reject.
#[rustfmt::skip]
const RESERVED: &[&str] = &[
    "and", "as", "assert", "async", "await", "break", "class", "continue", "def", "del", "elif", "else", "except",
    "finally", "for", "from", "global", "if", "import", "in", "is", "lambda", "nonlocal", "not", "or", "pass", "raise",
    "return", "try", "while", "with", "yield", "builtins", "dataclasses", "rpcnet", "typing", "self", "mro", "l",
];

const RESERVED_TYPES: &[&str] = &["None", "True", "False", "Generator", "AsyncGenerator", "I", "O"];

/// The attribute for the members of a flattened map.
const REST: &str = "extra";

/// The module with the types of several services. The module of a service starts with a letter.
pub(super) const SHARED: &str = "_shared";

struct Module<'s> {
    service: &'s Service,
    names: TypeNames<'s>,
    methods: Vec<MethodNames<'s>>,
    /// The names of all fields and methods. In its class, such a name hides a built-in type.
    attributes: BTreeSet<String>,
    imports: RefCell<BTreeSet<&'static str>>,
}

fn module(service: &Service) -> String {
    let module = Module::new(service);

    let mut parts = module.declarations();
    parts.extend(module.names.exceptions.iter().map(|(error, name)| module.exception(name, error)));
    parts.extend([module.client(false), module.client(true)]);

    let codecs = service.types.iter().map(|(name, named)| {
        let start = format!("_{}: codec.Codec = ", module.names.types[name.as_str()]);
        module.definition(&start, name, &named.form) + "\n"
    });
    parts.push(codecs.collect());
    parts.push(module.methods.iter().map(|names| module.description(names)).collect());
    parts.retain(|part| !part.is_empty());

    file(&module.header(), &parts)
}

fn file(header: &str, parts: &[String]) -> String {
    let code = parts.join("\n\n");
    let gap = if code.starts_with('@') || code.starts_with("class ") { "\n\n" } else { "\n" };
    format!("{header}{gap}{code}")
}

/// Returns a module with only the types of `shared`, and their identifiers.
pub(super) fn shared_module(shared: &Service) -> (String, BTreeMap<String, String>) {
    let module = Module::new(shared);
    let types = module.declarations();

    let docs = docstring("The types that several services have. Import them from the module of a service.");
    let text =
        file(&format!("{docs}\nfrom __future__ import annotations\n\n{}", module.standard_imports()), &types);
    (text, module.names.types.into_iter().map(|(name, identifier)| (name.to_owned(), identifier)).collect())
}

/// Returns a text for each type that differs if its declaration does, apart from comments.
pub(super) fn structures(service: &Service) -> impl Iterator<Item = (&String, String)> {
    let module = Module::new(service);

    service.types.iter().map(move |(name, named)| {
        let members = if let Form::Object { members, .. } = &named.form { &members[..] } else { &[] };
        let defaults = Vec::from_iter(members.iter().map(is_optional));
        (name, module.definition(&format!("{defaults:?}"), name, &named.form))
    })
}

impl<'s> Module<'s> {
    fn new(service: &'s Service) -> Self {
        let clients = [service.client_name(), format!("Async{}", service.client_name())];
        let names =
            service.type_names(&[RESERVED_TYPES, &[clients[0].as_str(), clients[1].as_str()]].concat());

        let methods = service.method_names(snake_case, &[RESERVED, &["close"]].concat());

        let mut attributes = BTreeSet::from_iter(methods.iter().map(|names| names.call.clone()));
        for named in service.types.values() {
            if let Form::Object { members, .. } = &named.form {
                attributes.extend(member_names(members, &[]));
            }
        }
        Self { service, names, methods, attributes, imports: RefCell::default() }
    }

    fn declarations(&self) -> Vec<String> {
        // An alias is evaluated at once, so it follows the classes.
        let (classes, aliases): (Vec<_>, Vec<_>) =
            self.service.types.iter().partition(|(_, named)| is_class(&named.form));
        classes.into_iter().chain(aliases).map(|(name, named)| self.declaration(name, named)).collect()
    }

    fn standard_imports(&self) -> String {
        self.imports.borrow().iter().map(|name| format!("import {name}\n")).collect()
    }

    fn header(&self) -> String {
        let docs = docstring(&format!("The types and clients of the service {}.", self.service.name));
        let mut imports = self.standard_imports();

        if self.service.methods.values().any(|method| method.kind == CallKind::ServerStreaming) {
            imports += "from collections.abc import AsyncGenerator, Generator\n";
        }
        if self.service.methods.is_empty() {
            return format!("{docs}\nfrom . import rpcnet\n");
        }

        let has_shared = self.service.types.keys().any(|name| self.service.shared.contains_key(name));
        let shared = if has_shared { format!("{SHARED}, ") } else { String::new() };
        format!(
            "{docs}\nfrom __future__ import annotations\n\n{imports}\nfrom . import {shared}rpcnet\nfrom .rpcnet import codec\n"
        )
    }

    /// Returns a name from a module of the standard library, and imports that module.
    fn import(&self, module: &'static str, name: &str) -> String {
        self.imports.borrow_mut().insert(module);
        format!("{module}.{name}")
    }

    fn builtin(&self, name: &str) -> String {
        if self.attributes.contains(name) { self.import("builtins", name) } else { name.to_owned() }
    }

    fn annotation(&self, shape: &Shape) -> String {
        let generic = |name, shapes: &[&Shape]| {
            let parameters = Vec::from_iter(shapes.iter().map(|shape| self.annotation(shape)));
            format!("{}[{}]", self.builtin(name), parameters.join(", "))
        };

        match shape {
            Shape::Any => self.import("typing", "Any"),
            // Type checkers treat a result as a string, and accept a number or a `Decimal` as an argument.
            _ if shape.is_inferred() => format!("{} | {}", self.builtin("str"), self.import("typing", "Any")),
            Shape::Null => "None".to_owned(),
            Shape::Bool => self.builtin("bool"),
            Shape::Unsigned(_) | Shape::Signed(_) => self.builtin("int"),
            Shape::Float(_) => self.builtin("float"),
            Shape::Char | Shape::Text(_) => self.builtin("str"),
            Shape::Literal(text) => format!("{}[{}]", self.import("typing", "Literal"), quoted(text)),
            Shape::Binary => self.builtin("bytes"),
            Shape::Nullable(content) => format!("{} | None", self.annotation(content)),
            Shape::List(item) => generic("list", &[item]),
            Shape::Tuple(elements) if elements.is_empty() => format!("{}[()]", self.builtin("tuple")),
            Shape::Tuple(elements) => generic("tuple", &Vec::from_iter(elements)),
            Shape::Map(key, value) if self.is_hashable(key) => generic("dict", &[key, value]),
            Shape::Map(key, value) => {
                format!("{}[{}]", self.builtin("list"), generic("tuple", &[key, value]))
            }
            Shape::Named(name) => self.names.types[name.as_str()].clone(),
        }
    }

    fn form_of(&self, shape: &Shape) -> Option<&Form> {
        let Shape::Named(name) = shape else { return None };
        Some(&self.service.types[name].form)
    }

    fn is_hashable(&self, key: &Shape) -> bool {
        let is_mutable = |shape: &Shape| {
            matches!(shape, Shape::List(_) | Shape::Map(..) | Shape::Any)
                || shape.is_inferred()
                || self.form_of(shape).is_some_and(is_class)
        };
        self.service.is_text_key(key) || !self.service.contains(key, is_mutable)
    }

    /// Returns a field or a parameter with its default.
    fn parameter(&self, name: &str, member: &Member) -> String {
        let annotation = self.annotation(&member.shape);

        match &member.shape {
            Shape::Literal(tag) if !is_optional(member) => format!("{name}: {annotation} = {}", quoted(tag)),
            _ if !is_optional(member) => format!("{name}: {annotation}"),
            Shape::Nullable(_) | Shape::Null | Shape::Any => format!("{name}: {annotation} = None"),
            _ => format!("{name}: {annotation} | None = None"),
        }
    }

    fn declaration(&self, name: &str, named: &NamedType) -> String {
        let shared = self.service.shared.get(name);
        let name = &self.names.types[name];
        if let Some(shared) = shared {
            return format!("{name}: {} = {SHARED}.{shared}\n", self.import("typing", "TypeAlias"));
        }
        let docs = docstring(&named.docs);

        let variants = match &named.form {
            Form::Object { members, rest } => return self.class(name, docs, members, rest.as_ref()),
            Form::Alias(shape) => vec![shape.clone()],
            Form::Strings(strings) => strings.iter().cloned().map(Shape::Literal).collect(),
            Form::Union { variants, .. } => variants.clone(),
        };
        format!("{name}: {} = {}\n{docs}", self.import("typing", "TypeAlias"), self.union(&variants))
    }

    fn union(&self, variants: &[Shape]) -> String {
        let mut literals = Vec::new();
        let mut types = Vec::new();
        for variant in variants {
            match variant {
                Shape::Literal(text) => literals.push(quoted(text)),
                Shape::Nullable(content) => types.extend([self.annotation(content), "None".to_owned()]),
                _ => types.push(self.annotation(variant)),
            }
        }

        if !literals.is_empty() {
            types.insert(
                0,
                format!("{}[{}]", self.import("typing", "Literal"), distinct(literals).join(", ")),
            );
        }
        let mut types = distinct(types);
        types.sort_by_key(|name| name == "None");

        let union = types.join(" | ");
        if variants.iter().any(|variant| self.names_alias(variant)) { quoted(&union) } else { union }
    }

    /// Returns whether the annotation of a shape contains an alias, which may not be defined yet.
    fn names_alias(&self, shape: &Shape) -> bool {
        match shape {
            Shape::Nullable(content) | Shape::List(content) => self.names_alias(content),
            Shape::Tuple(elements) => elements.iter().any(|element| self.names_alias(element)),
            Shape::Map(key, value) => self.names_alias(key) || self.names_alias(value),
            _ => self.form_of(shape).is_some_and(|form| !is_class(form)),
        }
    }

    fn class(&self, name: &str, docs: String, members: &[Member], rest: Option<&Shape>) -> String {
        let names = member_names(members, rest.map(|_| REST).as_slice());
        let field = |(name, member): (&String, &Member)| {
            self.parameter(name, member) + "\n" + &docstring(&member.docs)
        };
        let mut fields = String::from_iter(names.iter().zip(members).map(field));

        if let Some(rest) = rest {
            let map = self.annotation(&Shape::Map(Box::new(Shape::Text(None)), Box::new(rest.clone())));
            let default =
                format!("{}(default_factory={})", self.import("dataclasses", "field"), self.builtin("dict"));
            fields += &format!("{REST}: {map} = {default}\n{}", docstring("All further members."));
        }

        let decorator = self.import("dataclasses", "dataclass");
        format!("@{decorator}(kw_only=True)\nclass {name}:\n{}", body([docs, fields]))
    }

    fn exception(&self, name: &str, error: &Shape) -> String {
        let field = format!("error: {}\n", self.annotation(error));
        format!("class {name}(rpcnet.MethodError):\n{}", body([field]))
    }

    fn client(&self, is_async: bool) -> String {
        let prefix = if is_async { "Async" } else { "" };
        let methods = self
            .methods
            .iter()
            .flat_map(|names| names.all().map(move |(verb, name)| self.method(name, names, verb, is_async)));

        let body = body([docstring(&self.service.docs)].into_iter().chain(methods));
        format!("class {prefix}{}(rpcnet.{prefix}Client):\n{body}", self.service.client_name())
    }

    fn method(
        &self,
        name: &str,
        method_names: &MethodNames<'_>,
        verb: Option<Verb>,
        is_async: bool,
    ) -> String {
        let method = method_names.method;
        let (names, options) = match (verb, method.idempotency) {
            (Some(Verb::Status), _) => (Vec::new(), "StatusOptions"),
            (_, Idempotency::Keyed) => (argument_names(method), "KeyedOptions"),
            _ => (argument_names(method), "Options"),
        };
        // No argument has this name, because `snake_case` and `unique_names` end a name with at most one underscore.
        let options_name = if names.iter().any(|name| name == "options") { "options__" } else { "options" };

        let mut parameters = vec!["self".to_owned()];
        parameters.extend(names.first().map(|_| "*".to_owned()));
        parameters
            .extend(names.iter().zip(&method.arguments).map(|(name, member)| self.parameter(name, member)));
        parameters.push(format!("**{options_name}: {}[rpcnet.{options}]", self.import("typing", "Unpack")));

        let (description, result) = (format!("_{}", method_names.call), self.annotation(&method.result));
        let (description, result) = match verb {
            None => (description, result),
            Some(Verb::Start) => (format!("{description}.start()"), self.builtin("str")),
            Some(Verb::Status) => {
                (format!("{description}.status()"), format!("rpcnet.RequestStatus[{result}]"))
            }
        };
        let (keyword, result, call) = match (method.kind == CallKind::ServerStreaming, is_async) {
            (false, false) => ("def", result, "self._call"),
            (false, true) => ("async def", result, "await self._call"),
            (true, false) => ("def", format!("Generator[{result}, None, None]"), "self._stream"),
            (true, true) => ("def", format!("AsyncGenerator[{result}, None]"), "self._stream"),
        };

        let exception = method.error.as_ref().map(|error| &self.names.exceptions[error]);
        let docs = method_names
            .docs(verb, exception.map(|name| format!("Raises `{name}` with the error of the method.")));

        let entries = Vec::from_iter(names.iter().map(|name| format!("\"{name}\": {name}")));
        let arguments = [description, list("{", &entries, "}", INDENT), options_name.to_owned()];
        let statement = list(&format!("return {call}("), &arguments, ")", INDENT);

        let signature = list(&format!("{keyword} {name}("), &parameters, &format!(") -> {result}:"), INDENT);
        format!("{signature}\n{}", body([docstring(&docs) + &statement + "\n"]))
    }

    /// Returns the constant that describes a method to the runtime.
    fn description(&self, MethodNames { method, path, call: name, .. }: &MethodNames<'_>) -> String {
        // An argument that is `None` is left out, so that an older server without it accepts the call.
        let names = argument_names(method);
        let members = names.iter().zip(&method.arguments);
        let members = members.map(|(name, argument)| self.member(name, argument, !argument.is_required));
        let members = Vec::from_iter(["dict".to_owned()].into_iter().chain(members));

        let mut fields =
            vec![quoted(path), list("codec.record(", &members, ")", INDENT), self.codec(&method.result)];
        fields.extend(retry_rule(method).map(|rule| format!("retry=\"{rule}\"")));
        fields.extend(method.timeout_ms.map(|timeout| format!("timeout_ms={timeout}")));
        if let Some(resume) = self.service.resume(method) {
            let keeps_all = if resume.keeps_all { "keeps_all=True" } else { "keeps_all=False" };
            let mut parts = vec![quoted(resume.mark.as_str()), quoted(resume.argument), keeps_all.to_owned()];
            parts.extend(resume.cursor.map(|cursor| format!("cursor={}", quoted(cursor))));
            fields.push(format!("resume=rpcnet.Resume({})", parts.join(", ")));
        }
        if let Some(error) = &method.error {
            fields.push(format!("error=({}, {})", self.names.exceptions[error], self.codec(error)));
        }

        let start = format!("_{name}: rpcnet.Method[{}] = rpcnet.Method(", self.annotation(&method.result));
        list(&start, &fields, ")", INDENT) + "\n"
    }

    fn member(&self, attribute: &str, member: &Member, omits_none: bool) -> String {
        let mut fields = vec![quoted(&member.name), self.codec(&member.shape)];
        fields.extend((attribute != member.name).then(|| quoted(attribute)));
        fields.extend(omits_none.then(|| "optional=True".to_owned()));

        list("codec.Member(", &fields, ")", INDENT)
    }
}

impl Codecs for Module<'_> {
    const INDENT: &'static str = INDENT;

    fn integer(&self, _: u32) -> &'static str {
        "codec.integer"
    }

    fn map(&self, key: &Shape, value: &Shape) -> String {
        let function = if self.is_hashable(key) { "mapping" } else { "pairs" };
        format!("codec.{function}({}, {})", self.codec(key), self.codec(value))
    }

    fn reference(&self, name: &str) -> String {
        format!("codec.lazy(lambda: _{})", self.names.types[name])
    }

    fn record(&self, start: &str, name: &str, members: &[Member], rest: Option<&Shape>) -> String {
        let mut fields = vec![self.names.types[name].clone()];

        for (attribute, member) in member_names(members, rest.map(|_| REST).as_slice()).iter().zip(members) {
            // The default of a field can differ from `null`, so `None` is sent where the server sends it too.
            let is_nullable = matches!(self.service.resolve(&member.shape), Shape::Nullable(_));
            let omits_none =
                if is_nullable { member.may_be_omitted && !member.is_required } else { is_optional(member) };
            fields.push(self.member(attribute, member, omits_none));
        }
        fields.extend(rest.map(|rest| format!("rest=(\"{REST}\", {})", self.codec(rest))));

        list(&format!("{start}codec.record("), &fields, ")", INDENT)
    }
}

fn is_class(form: &Form) -> bool {
    matches!(form, Form::Object { .. })
}

fn member_names(members: &[Member], taken: &[&str]) -> Vec<String> {
    let names = members.iter().map(|member| member.name.as_str());
    unique_names(names, |name| snake_case(name, "field"), &[RESERVED, taken].concat())
}

fn argument_names(method: &PlainMethod) -> Vec<String> {
    let options: &[&str] = match method.idempotency {
        Idempotency::Keyed => &["timeout", "headers", "request_id", "first_sent_at"],
        _ => &["timeout", "headers"],
    };
    member_names(&method.arguments, options)
}

/// Returns the indented body of a class or function, with blank lines between its parts.
fn body(parts: impl IntoIterator<Item = String>) -> String {
    let parts = Vec::from_iter(parts.into_iter().filter(|part| !part.is_empty()));
    indented(INDENT, &if parts.is_empty() { "pass\n".to_owned() } else { parts.join("\n") })
}

/// Returns the lines of a docstring, or nothing for an empty text.
fn docstring(text: &str) -> String {
    let escaped = text.trim().replace('\\', "\\\\").replace("\"\"", "\\\"\\\"");
    let lines = Vec::from_iter(escaped.lines().map(|line| visible(line.trim_end())));

    match &lines[..] {
        [] => String::new(),
        [line] if !line.ends_with('"') => format!("\"\"\"{line}\"\"\"\n"),
        _ => format!("\"\"\"{}\n\"\"\"\n", lines.join("\n")),
    }
}
