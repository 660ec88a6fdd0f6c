"""Converts between Python values and JSON, and checks their types."""

import base64
import json
import math
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from decimal import Decimal
from typing import Any


class Mismatch(TypeError):
    """A value does not have the expected type."""


@dataclass(frozen=True)
class Codec:
    encode: Callable[[Any], Any]
    decode: Callable[[Any], Any]
    is_lossless: Callable[[Any], bool] = lambda _: True
    """Whether `decode` keeps all of this JSON. A union prefers such a variant."""


@dataclass(frozen=True)
class Member:
    name: str
    codec: Codec
    attribute: str = ""
    """The name in Python, if it differs."""
    optional: bool = False
    """Whether `None` stands for a member that is left out."""


def to_json(value: Any) -> str:
    return json.dumps(value, separators=(",", ":"), allow_nan=False)


def _expect(value: Any, *kinds: type) -> Any:
    # `bool` is a subclass of `int`.
    if isinstance(value, kinds) and (bool in kinds or not isinstance(value, bool)):
        return value
    raise Mismatch(f"expected {kinds[0].__name__}, got {type(value).__name__}")


def _fields(value: Any, kind: type) -> dict[str, Any]:
    """Also accepts the same class of a module that was generated separately."""
    other = type(value)
    if isinstance(value, kind) or other.__name__ != kind.__name__:
        _expect(value, kind)
    elif other.__annotations__.keys() != kind.__annotations__.keys():
        raise Mismatch(f"expected {kind.__name__}, got {other.__name__} of {other.__module__}, which has other fields")
    return dict(vars(value))


def _at(place: object, convert: Callable[[Any], Any], value: Any) -> Any:
    try:
        return convert(value)
    except Mismatch as error:
        raise Mismatch(f"{place!r}: {error}") from None


def _unchanged(kind: type) -> Codec:
    return Codec(lambda value: _expect(value, kind), lambda data: _expect(data, kind))


def _encode_float(value: Any) -> Any:
    is_finite = isinstance(_expect(value, float, int), int) or math.isfinite(value)
    return value if is_finite else json.dumps(value)


def _decode_float(data: Any) -> float:
    return float(data if data in ("NaN", "Infinity", "-Infinity") else _expect(data, float, int))


def _encode_bytes(value: Any) -> str:
    return base64.b64encode(_expect(value, bytes, bytearray, memoryview)).decode()


def _decode_bytes(data: Any) -> bytes:
    try:
        return base64.b64decode(_expect(data, str), validate=True)
    except ValueError:
        raise Mismatch("expected base64") from None


unknown = Codec(lambda value: format(value, "f") if isinstance(value, Decimal) else value, lambda data: data)
unit = _unchanged(type(None))
boolean = _unchanged(bool)
integer = _unchanged(int)
text = _unchanged(str)
number = Codec(_encode_float, _decode_float, lambda data: not isinstance(data, int))
binary = Codec(_encode_bytes, _decode_bytes)


def literal(*allowed: str) -> Codec:
    def check(value: Any) -> Any:
        if value not in allowed:
            raise Mismatch(f"expected one of {list(allowed)}")
        return value

    return Codec(check, check)


def lazy(codec: Callable[[], Codec]) -> Codec:
    """Refers to a codec that may be defined later."""
    return Codec(
        lambda value: codec().encode(value),
        lambda data: codec().decode(data),
        lambda data: codec().is_lossless(data),
    )


def nullable(content: Codec) -> Codec:
    return Codec(
        lambda value: None if value is None else content.encode(value),
        lambda data: None if data is None else content.decode(data),
        content.is_lossless,
    )


def array(item: Codec) -> Codec:
    def each(convert: Callable[[Any], Any], items: Any) -> list[Any]:
        return [_at(i, convert, value) for i, value in enumerate(_expect(items, list, tuple))]

    return Codec(lambda value: each(item.encode, value), lambda data: each(item.decode, data))


def sequence(*elements: Codec) -> Codec:
    def zipped(items: Any) -> "enumerate[tuple[Codec, Any]]":
        if len(_expect(items, tuple, list)) != len(elements):
            raise Mismatch(f"expected {len(elements)} elements, got {len(items)}")
        return enumerate(zip(elements, items, strict=True))

    return Codec(
        lambda value: [_at(i, codec.encode, item) for i, (codec, item) in zipped(value)],
        lambda data: tuple(_at(i, codec.decode, item) for i, (codec, item) in zipped(data)),
    )


def pairs(keys: Codec, values: Codec) -> Codec:
    """A map as a list of pairs. In JSON, a key that is not a string is its JSON text."""

    def encode_key(key: Any) -> str:
        data = keys.encode(key)
        return data if isinstance(data, str) else to_json(data)

    def decode_key(name: str) -> Any:
        try:
            return keys.decode(name)
        except Mismatch:
            try:
                return keys.decode(json.loads(name))
            except ValueError:
                raise Mismatch("invalid key") from None

    def encode(value: Any) -> dict[str, Any]:
        return {_at(k, encode_key, k): _at(k, values.encode, v) for k, v in _expect(value, list)}

    def decode(data: Any) -> list[tuple[Any, Any]]:
        items = _expect(data, dict).items()
        return [(_at(k, decode_key, k), _at(k, values.decode, v)) for k, v in items]

    return Codec(encode, decode)


def mapping(keys: Codec, values: Codec) -> Codec:
    entries = pairs(keys, values)
    return Codec(
        lambda value: entries.encode(list(_expect(value, dict, Mapping).items())),
        lambda data: dict(entries.decode(data)),
    )


def union(*variants: Codec) -> Codec:
    def first(converters: list[Callable[[Any], Any]], value: Any) -> Any:
        problems = []
        for convert in converters:
            try:
                return convert(value)
            except Mismatch as error:
                problems.append(str(error)[:200])
        raise Mismatch(f"no variant matches ({'; '.join(problems)})")

    def decode(data: Any) -> Any:
        ranked = sorted(variants, key=lambda variant: not variant.is_lossless(data))
        return first([variant.decode for variant in ranked], data)

    return Codec(lambda value: first([variant.encode for variant in variants], value), decode)


def record(kind: type, *members: Member, rest: tuple[str, Codec] | None = None) -> Codec:
    """A dataclass, or a `dict`. `rest` is the attribute for all further members, and their codec."""
    names = {member.name for member in members}

    def encode(value: Any) -> dict[str, Any]:
        fields = value if kind is dict else _fields(value, kind)

        data = {}
        for member in members:
            field = fields[member.attribute or member.name]
            if field is not None or not member.optional:
                data[member.name] = _at(member.name, member.codec.encode, field)

        if rest:
            others = _at(rest[0], mapping(text, rest[1]).encode, fields[rest[0]])
            if repeated := names & others.keys():
                raise Mismatch(f"{rest[0]!r} repeats the members {sorted(repeated)}")
            data |= others
        return data

    def decode(data: Any) -> Any:
        _expect(data, dict)

        fields = {}
        for member in members:
            if member.name in data or not member.optional:
                field = _at(member.name, member.codec.decode, data.get(member.name))
                fields[member.attribute or member.name] = field

        if rest:
            others = {name: field for name, field in data.items() if name not in names}
            fields[rest[0]] = mapping(text, rest[1]).decode(others)
        return kind(**fields)

    return Codec(encode, decode, lambda data: bool(rest) or (isinstance(data, dict) and data.keys() <= names))
