//! Writes the module of a service in TypeScript.

use rpcnet::{
    CallKind, Idempotency,
    schema::plain::{Form, Member, NamedType, Shape},
    workspace::Verb,
};

use super::{
    Language,
    codecs::Codecs,
    service::{MethodNames, Service, TypeNames, is_optional, retry_rule},
    syntax::{camel_case, distinct, indented, list, quoted, visible},
};

pub(super) const LANGUAGE: Language = Language {
    extension: "ts",
    comment: "//",
    runtime: &[
        ("call", include_str!("../../../runtime/typescript/rpcnet/call.ts")),
        ("channel", include_str!("../../../runtime/typescript/rpcnet/channel.ts")),
        ("codec", include_str!("../../../runtime/typescript/rpcnet/codec.ts")),
        ("errors", include_str!("../../../runtime/typescript/rpcnet/errors.ts")),
        ("events", include_str!("../../../runtime/typescript/rpcnet/events.ts")),
        ("history", include_str!("../../../runtime/typescript/rpcnet/history.ts")),
        ("index", include_str!("../../../runtime/typescript/rpcnet/index.ts")),
        ("json", include_str!("../../../runtime/typescript/rpcnet/json.ts")),
        ("resume", include_str!("../../../runtime/typescript/rpcnet/resume.ts")),
        ("retries", include_str!("../../../runtime/typescript/rpcnet/retries.ts")),
        ("status", include_str!("../../../runtime/typescript/rpcnet/status.ts")),
        ("wait", include_str!("../../../runtime/typescript/rpcnet/wait.ts")),
    ],
    package_file: None,
    reserved_modules: &["rpcnet"],
    module,
};

const INDENT: &str = "  ";

/// The largest integer type that always fits into a `number`.
const NUMBER_BITS_MAX: u32 = 32;

/// The methods that JavaScript calls by itself. With `then`, `await` would treat the client as a promise.
const RESERVED_METHODS: &[&str] = &["constructor", "then", "toString", "toLocaleString", "valueOf"];

/// The global types that the module uses, and common ones that an import would hide from its user.
#[rustfmt::skip]
const RESERVED_TYPES: &[&str] = &[
    "Array", "AsyncGenerator", "BigInt", "Boolean", "Date", "Error", "Function", "Infinity", "Iterator", "JSON", "Map",
    "Math", "NaN", "Number", "Object", "Promise", "Proxy", "RangeError", "Reflect", "RegExp", "Set", "String", "Symbol",
    "SyntaxError", "TypeError", "Uint8Array",
];

struct Module<'s> {
    service: &'s Service,
    names: TypeNames<'s>,
}

fn module(service: &Service) -> String {
    let client = service.client_name();
    let module =
        Module { service, names: service.type_names(&[RESERVED_TYPES, &[client.as_str()]].concat()) };

    let methods = service.method_names(camel_case, RESERVED_METHODS);

    let codec = if methods.is_empty() { "" } else { "import * as codec from \"./rpcnet/codec.js\";\n" };
    let mut parts = vec![format!("\n{codec}import * as rpcnet from \"./rpcnet/index.js\";\n")];

    parts.extend(service.types.iter().map(|(name, named)| module.declaration(name, named)));
    parts.extend(module.names.exceptions.iter().map(|(error, name)| {
        format!("export class {name} extends rpcnet.MethodError<{}> {{}}\n", module.annotation(error))
    }));
    parts.push(module.client(&methods));

    let codecs = service.types.iter().map(|(name, named)| {
        let start = format!("const _{}: codec.Codec = ", module.names.types[name.as_str()]);
        module.definition(&start, name, &named.form) + ";\n"
    });
    parts.push(codecs.collect());
    parts.push(methods.iter().map(|names| module.description(names)).collect());

    parts.retain(|part| !part.is_empty());
    parts.join("\n")
}

impl Module<'_> {
    fn annotation(&self, shape: &Shape) -> String {
        match shape {
            Shape::Any => "unknown".to_owned(),
            Shape::Null => "null".to_owned(),
            Shape::Bool => "boolean".to_owned(),
            Shape::Unsigned(bits) | Shape::Signed(bits) if *bits > NUMBER_BITS_MAX => "bigint".to_owned(),
            Shape::Unsigned(_) | Shape::Signed(_) | Shape::Float(_) => "number".to_owned(),
            Shape::Char | Shape::Text(_) => "string".to_owned(),
            Shape::Literal(text) => quoted(text),
            Shape::Binary => "Uint8Array".to_owned(),
            Shape::Nullable(content) => format!("{} | null", self.annotation(content)),
            Shape::List(item) if matches!(**item, Shape::Nullable(_)) => {
                format!("({})[]", self.annotation(item))
            }
            Shape::List(item) => format!("{}[]", self.annotation(item)),
            Shape::Tuple(elements) => {
                format!(
                    "[{}]",
                    Vec::from_iter(elements.iter().map(|shape| self.annotation(shape))).join(", ")
                )
            }
            // Unlike `Record`, an index signature can be recursive.
            Shape::Map(key, value) if self.service.is_text_key(key) => {
                format!("{{ [key: string]: {} }}", self.annotation(value))
            }
            Shape::Map(key, value) => format!("Map<{}, {}>", self.annotation(key), self.annotation(value)),
            Shape::Named(name) => self.names.types[name.as_str()].clone(),
        }
    }

    fn property(&self, member: &Member) -> String {
        let is_identifier = member.name.starts_with(|first: char| !first.is_ascii_digit())
            && member.name.chars().all(|character| character.is_ascii_alphanumeric() || character == '_');
        let name = if is_identifier { member.name.clone() } else { quoted(&member.name) };
        let mark = if is_optional(member) { "?" } else { "" };

        format!("{}{name}{mark}: {}", comment(&member.docs), self.annotation(&member.shape))
    }

    fn declaration(&self, name: &str, named: &NamedType) -> String {
        let name = &self.names.types[name];
        let docs = comment(&named.docs);

        let variants = match &named.form {
            Form::Object { members, rest } => {
                return format!(
                    "{docs}export interface {name} {{\n{}}}\n",
                    self.properties(members, rest.as_ref())
                );
            }
            Form::Alias(shape) => vec![self.annotation(shape)],
            Form::Strings(strings) => distinct(strings.iter().map(|text| quoted(text))),
            Form::Union { variants, .. } => distinct(variants.iter().map(|shape| self.annotation(shape))),
        };
        format!("{docs}export type {name} = {};\n", variants.join(" | "))
    }

    fn properties(&self, members: &[Member], rest: Option<&Shape>) -> String {
        let mut lines = String::from_iter(members.iter().map(|member| self.property(member) + ";\n"));

        // The index signature must also cover the members that have a name.
        if let Some(rest) = rest {
            let shapes = [rest].into_iter().chain(members.iter().map(|member| &member.shape));
            let absent = members.iter().any(is_optional).then(|| "undefined".to_owned());
            let values = distinct(shapes.map(|shape| self.annotation(shape)).chain(absent));
            lines += &format!("[key: string]: {};\n", values.join(" | "));
        }
        indented(INDENT, if lines.is_empty() { "[key: string]: never;\n" } else { &lines })
    }

    fn client(&self, methods: &[MethodNames<'_>]) -> String {
        let start = "\
readonly #channel: rpcnet.Channel;

/** Creates a client for the HTTP ports at these URLs, which it tries in their order. */
constructor(nodes: string | readonly string[], options?: rpcnet.ClientOptions) {
  this.#channel = new rpcnet.Channel(nodes, options);
}
";
        let methods = methods
            .iter()
            .flat_map(|names| names.all().map(move |(verb, name)| self.method(name, names, verb)));
        let methods = Vec::from_iter(methods);
        let docs = comment(&self.service.docs);
        let name = self.service.client_name();

        if methods.is_empty() {
            return format!("{docs}export class {name} extends rpcnet.Channel {{}}\n");
        }
        format!(
            "{docs}export class {name} {{\n{}}}\n",
            indented(INDENT, &format!("{start}\n{}", methods.join("\n")))
        )
    }

    fn method(&self, name: &str, names: &MethodNames<'_>, verb: Option<Verb>) -> String {
        let method = names.method;
        let has_arguments = !method.arguments.is_empty() && verb != Some(Verb::Status);

        let mut parameters = Vec::new();
        if has_arguments {
            let properties = Vec::from_iter(method.arguments.iter().map(|argument| self.property(argument)));
            let default = if method.arguments.iter().all(is_optional) { " } = {}" } else { " }" };
            parameters.push(list("args: { ", &properties, default, INDENT));
        }
        let options = match (verb, method.idempotency) {
            (Some(Verb::Status), _) => "options: rpcnet.StatusOptions",
            (_, Idempotency::Keyed) => "options?: rpcnet.KeyedOptions",
            _ => "options?: rpcnet.Options",
        };
        parameters.push(options.to_owned());

        let (description, result) = (format!("_{}", names.call), self.annotation(&method.result));
        let (description, result) = match verb {
            None => (description, result),
            Some(Verb::Start) => (format!("rpcnet.startOf({description})"), "string".to_owned()),
            Some(Verb::Status) => {
                (format!("rpcnet.statusOf({description})"), format!("rpcnet.RequestStatus<{result}>"))
            }
        };
        let (result, call) = match method.kind {
            CallKind::ServerStreaming => (format!("AsyncGenerator<{result}, void>"), "stream"),
            _ => (format!("Promise<{result}>"), "call"),
        };

        let exception = method.error.as_ref().map(|error| &self.names.exceptions[error]);
        let docs =
            names.docs(verb, exception.map(|name| format!("Throws `{name}` with the error of the method.")));

        let signature = list(&format!("{name}("), &parameters, &format!("): {result} {{"), INDENT);
        let arguments = if has_arguments { "args" } else { "{}" };
        format!(
            "{}{signature}\n  return this.#channel.{call}({description}, {arguments}, options);\n}}\n",
            comment(&docs)
        )
    }

    /// Returns the constant that describes a method to the runtime.
    fn description(&self, MethodNames { method, path, call: name, .. }: &MethodNames<'_>) -> String {
        let mut fields = vec![
            format!("path: {}", quoted(path)),
            self.record("arguments: ", name, &method.arguments, None),
            format!("result: {}", self.codec(&method.result)),
        ];
        fields.extend(retry_rule(method).map(|rule| format!("retry: \"{rule}\"")));
        fields.extend(method.timeout_ms.map(|timeout| format!("timeoutMs: {timeout}")));
        if let Some(resume) = self.service.resume(method) {
            let (mark, argument) = (quoted(resume.mark.as_str()), quoted(resume.argument));
            let cursor =
                resume.cursor.map(|cursor| format!(", cursor: {}", quoted(cursor))).unwrap_or_default();
            fields.push(format!(
                "resume: {{ mark: {mark}, argument: {argument}, keepsAll: {}{cursor} }}",
                resume.keeps_all
            ));
        }
        if let Some(error) = &method.error {
            fields.push(format!("error: [{}, {}]", self.names.exceptions[error], self.codec(error)));
        }

        list(&format!("const _{name}: rpcnet.Method = {{ "), &fields, " };", INDENT) + "\n"
    }
}

impl Codecs for Module<'_> {
    const INDENT: &'static str = INDENT;

    fn integer(&self, bits: u32) -> &'static str {
        if bits > NUMBER_BITS_MAX { "codec.bigint" } else { "codec.integer" }
    }

    fn map(&self, key: &Shape, value: &Shape) -> String {
        let function = if self.service.is_text_key(key) { "dictionary" } else { "mapping" };
        format!("codec.{function}({}, {})", self.codec(key), self.codec(value))
    }

    fn reference(&self, name: &str) -> String {
        format!("codec.lazy(() => _{})", self.names.types[name])
    }

    fn record(&self, start: &str, _: &str, members: &[Member], rest: Option<&Shape>) -> String {
        let member = |member: &Member| {
            let presence = if is_optional(member) { ", \"optional\"" } else { "" };
            format!("[{}, {}{presence}]", quoted(&member.name), self.codec(&member.shape))
        };
        let close = rest.map_or_else(|| "])".to_owned(), |rest| format!("], {})", self.codec(rest)));

        list(&format!("{start}codec.record(["), &Vec::from_iter(members.iter().map(member)), &close, INDENT)
    }
}

/// Returns the lines of a doc comment, or nothing for an empty text. Tools would read an `@` as a tag or a directive.
fn comment(text: &str) -> String {
    let escaped = text.trim().replace("*/", "*\\/").replace('@', "\\@");
    let lines = Vec::from_iter(escaped.lines().map(|line| visible(line.trim_end())));

    match &lines[..] {
        [] => String::new(),
        [line] => format!("/** {line} */\n"),
        _ => {
            let lines = lines.iter().map(|line| format!(" * {line}").trim_end().to_owned() + "\n");
            format!("/**\n{} */\n", String::from_iter(lines))
        }
    }
}
