"""Prints a schema whose names and comments are keywords, look like code, or collide, and whose variants overlap."""

import json

CODE = ['"""', "'''", '\\"', "a\\", "*/ throw 1; /*", "a\nb", "a\rb", "\0", "\u2028", "\u202e", "`${1}`", "#", "@ts-nocheck"]
KEYWORDS = ["class", "from", "None", "import", "await", "new", "delete", "self", "this", "match", "type"]
INHERITED = ["__proto__", "constructor", "then", "toString", "__init__", "__class__", "__dict__", "mro", "close", "_call"]
RUNTIME = ["codec", "rpcnet", "typing", "dataclasses", "builtins", "options", "args", "timeout", "headers", "request_id", "first_sent_at", "extra"]
TYPES = ["int", "str", "list", "dict", "bytes", "Map", "Promise", "Uint8Array", "Error", "Generator", "NamesClient", "l", "I"]
SIMILAR = ["dry_run", "dryRun", "dry-run", "dry_run_", "DryRun", "2fa", "_", "größe", "名前", "\ufb01", "fi", "a/b?c", "%2F", "😀"]
NAMES = CODE + KEYWORDS + INHERITED + RUNTIME + TYPES + SIMILAR

DOCS = "\n".join(CODE) + '\n""""" \\N{x} \\u12 /*/ "'
RECORD = {name: index for index, name in enumerate([*NAMES, ""])}

# Values of the untagged enum `Loose`. The first variant that accepts one would often change it.
LOOSE = [5.0, 5, 2**63 + 1, {"id": 1}, {"id": 1, "int": 2}, {"extra": "a", "__proto__": 2**63}, [[None, 1e300], []], None]

# The own methods of `Verbs` that resemble the `start` and the `status` of its durable method `place`, and then these two.
VERB_NAMES = ["start", "status", "place_start", "placeStatus"]
VERB_PATHS = [f"/api/Verbs/{name}" for name in [*VERB_NAMES, "place/start", "place/status"]]


def method(arguments, result, **more):
    fields = [{"name": name, "type": kind} for name, kind in arguments.items()]
    signature = {"arguments": fields, "result": result, "error": {"named": "Failure"}}
    return {"docs": DOCS, "kind": "unary", "idempotency": "keyed", **signature, **more}


def struct(fields):
    return {"struct": {"fields": [{"name": name, "type": kind} for name, kind in fields.items()]}}


def forms():
    """Returns a service as `#[rpc_trait(schemars)]` describes it."""

    def member(name, shape, is_required=True):
        return {"name": name, "docs": DOCS, "shape": shape, "is_required": is_required, "may_be_omitted": False}

    wide, loose = {"unsigned": 64}, {"named": "Loose"}
    variants = [{"float": 64}, wide, {"named": "Short"}, {"named": "Long"}, {"named": "Open"}, {"list": loose}, "null"]
    types = {
        "Loose": {"union": {"variants": variants, "tag": None}},
        "Short": {"object": {"members": [member("id", wide)], "rest": None}},
        "Long": {"object": {"members": [member("id", wide), member("int", wide, False)], "rest": None}},
        "Open": {"object": {"members": [member("extra", {"text": None}), member("dict", "bool", False)], "rest": wide}},
    }
    plain = {
        "methods": {"echo": {"arguments": [member("value", loose)], "result": loose}},
        "types": {name: {"docs": DOCS, "form": form} for name, form in types.items()},
    }
    return {"methods": {"echo": method({"value": "any"}, "any", error="any")}, "types": {}, "plain": plain}


def verbs() -> dict[str, object]:
    methods = {name: method({}, "string", error="string") for name in [*VERB_NAMES, "str"]}
    methods["place"] = method({}, "unit", error="string", durable=True)
    methods["wait"] = method({"wait": "bool", "options": "bool"}, {"option": "string"}, error="string", durable=True)
    return {"methods": methods, "types": {}}


def schema():
    number = {"unsigned": 32}
    types = {name: struct({"id": number}) for name in NAMES} | {
        "Record": struct(dict.fromkeys(RECORD, number)),
        "Failure": {"enum": {"variants": [{"name": name} for name in NAMES]}},
        "FailureException": {"enum": {"variants": [{"name": name, "content": {"named": name}} for name in NAMES]}},
        "Chain": {"newtype": {"option": {"named": "Chain"}}},
        "Forest": {"newtype": {"map": ["string", {"list": {"named": "Forest"}}]}},
        "Index": {"newtype": {"map": [{"named": "Record"}, {"tuple": ["bytes", {"option": {"named": "Chain"}}]}]}},
        "Empty": struct({}),
        "Never": {"enum": {"variants": []}},
    }
    odd = {name.lower(): {"named": name} for name in ["FailureException", "Forest", "Index", "Empty", "Never", "Missing"]}

    methods = {name: method({}, "string") for name in [*NAMES, ".."]} | {
        "echo": method({"value": {"named": "Record"}}, {"named": "Record"}),
        "spread": method(dict.fromkeys(RECORD, number), "unit"),
        "odd": method(odd, {"list": "bytes"}, kind="server_streaming", error="string"),
    }
    others = {name: {"docs": name, "methods": {}, "types": {}} for name in ["rpcnet", "../names", "class", "__init__", '"""*/\n']}
    return {"services": {"Names": {"docs": DOCS, "methods": methods, "types": types}, "Forms": forms(), "Verbs": verbs(), **others}}


if __name__ == "__main__":
    print(json.dumps(schema()))
