//! Sends values of random types to receivers whose types have random compatible changes.

use std::cell::Cell;

use fastrand::Rng;
use serde::{
    Deserializer, Serializer,
    de::{DeserializeSeed, EnumAccess, Error, IgnoredAny, MapAccess, SeqAccess, VariantAccess, Visitor},
    ser::{SerializeStruct, SerializeTuple},
};

use super::*;

type Name = &'static str;

/// Texts that could be confused with the syntax of the codec.
const TEXTS: [Name; 10] = ["$some", "$map", "$bytes", "$float", "null", "NaN", "1", "", "\"\\", "é}],:"];

/// A type that is defined at run time. serde needs static names, so all its parts are leaked.
#[derive(Debug, Clone, Copy)]
enum Type {
    Unit,
    Byte,
    Wide,
    Float,
    Text,
    Bytes,
    Option(&'static Type),
    List(&'static Type),
    Pair(&'static [Type; 2]),
    Map(&'static [Type; 2]),
    Struct(Members),
    Enum(Members),
}

#[derive(Debug, Clone, Copy)]
struct Members {
    type_name: Name,
    names: &'static [Name],
    types: &'static [Type],
}

impl Members {
    fn new(rng: &mut Rng, members: Vec<(Name, Type)>) -> Self {
        let (names, types): (Vec<_>, Vec<_>) = members.into_iter().unzip();
        Self { type_name: rng.u64(..).to_string().leak(), names: names.leak(), types: types.leak() }
    }

    fn iter(self) -> impl Iterator<Item = (Name, Type)> {
        self.names.iter().copied().zip(self.types.iter().copied())
    }

    fn index(self, name: &str) -> Option<usize> {
        self.names.iter().position(|known| *known == name)
    }
}

/// A value that does not depend on the order of members or on the width of integers.
#[derive(Debug, Clone, PartialEq)]
enum Value {
    Unit,
    Integer(i128),
    FloatBits(u64),
    Text(String),
    Option(Option<Box<Value>>),
    List(Vec<Value>),
    Map(Vec<(Value, Value)>),
    Struct(BTreeMap<Name, Value>),
    Variant(Name, Box<Value>),
}

fn leak<T>(value: T) -> &'static T {
    Box::leak(Box::new(value))
}

impl Type {
    fn random(rng: &mut Rng, depth: u8) -> Self {
        let inner = |rng: &mut Rng| {
            let depth = rng.u8(..depth).max(rng.u8(..depth));
            Self::random(rng, depth)
        };
        match if depth == 0 { 6 } else { rng.u8(..6) } {
            0 => Type::Option(leak(inner(rng))),
            1 => Type::List(leak(inner(rng))),
            2 => Type::Pair(leak([inner(rng), inner(rng)])),
            3 => Type::Map(leak([inner(rng), inner(rng)])),
            kind @ (4 | 5) => {
                let count = rng.usize(1..4);
                let members =
                    rng.choose_multiple(TEXTS, count).into_iter().map(|name| (name, inner(rng))).collect();
                (if kind == 4 { Type::Struct } else { Type::Enum })(Members::new(rng, members))
            }
            _ => [Type::Unit, Type::Byte, Type::Wide, Type::Float, Type::Text, Type::Bytes][rng.usize(..6)],
        }
    }

    /// Returns a type that can read all values of this one.
    fn change(self, rng: &mut Rng) -> Self {
        match (self, rng.u8(..8)) {
            (Type::Byte, 0) => Type::Wide,
            (Type::Bytes, 0) => Type::List(&Type::Byte),
            (Type::List(Type::Byte), 0) => Type::Bytes,
            (Type::Float | Type::Text | Type::Pair(_), 0) => Type::Option(leak(self)),
            (Type::Option(content), _) => Type::Option(leak(content.change(rng))),
            (Type::List(element), _) => Type::List(leak(element.change(rng))),
            (Type::Pair(parts), _) => Type::Pair(leak(parts.map(|part| part.change(rng)))),
            (Type::Map(parts), _) => Type::Map(leak(parts.map(|part| part.change(rng)))),
            (Type::Struct(members) | Type::Enum(members), change) => {
                let is_struct = matches!(self, Type::Struct(_));
                let mut members: Vec<_> =
                    members.iter().map(|(name, member)| (name, member.change(rng))).collect();
                let index = rng.usize(..members.len());
                match change {
                    0 | 1 => rng.shuffle(&mut members),
                    2 => members.insert(index, ("added", Type::Option(&Type::Byte))),
                    3 if is_struct => _ = members.remove(index),
                    _ => {}
                }
                (if is_struct { Type::Struct } else { Type::Enum })(Members::new(rng, members))
            }
            _ => self,
        }
    }

    fn random_value(self, rng: &mut Rng) -> Value {
        let elements = 0..rng.usize(..4);
        match self {
            Type::Unit => Value::Unit,
            Type::Byte => Value::Integer(rng.u8(..).into()),
            Type::Wide => Value::Integer(rng.i128(..) >> rng.u8(..128)),
            Type::Float => {
                let floats =
                    [f64::NAN, f64::INFINITY, -0.0, 1e20, f64::from_bits(rng.u64(..f64::MAX.to_bits()))];
                Value::FloatBits(rng.choice(floats).unwrap().to_bits())
            }
            Type::Text => Value::Text(rng.choice(TEXTS).unwrap().into()),
            Type::Bytes => Type::List(&Type::Byte).random_value(rng),
            Type::Option(content) => Value::Option(rng.bool().then(|| content.random_value(rng).into())),
            Type::List(element) => Value::List(elements.map(|_| element.random_value(rng)).collect()),
            Type::Pair(parts) => Value::List(parts.map(|part| part.random_value(rng)).into()),
            Type::Map([key, value]) => {
                Value::Map(elements.map(|_| (key.random_value(rng), value.random_value(rng))).collect())
            }
            Type::Struct(fields) => {
                Value::Struct(fields.iter().map(|(name, field)| (name, field.random_value(rng))).collect())
            }
            Type::Enum(variants) => {
                let index = rng.usize(..variants.names.len());
                Value::Variant(variants.names[index], variants.types[index].random_value(rng).into())
            }
        }
    }

    /// Returns the value that a receiver with this type must get.
    fn expected(self, sent: &Value) -> Value {
        match (self, sent) {
            (Type::Option(content), Value::Option(sent)) => {
                Value::Option(sent.as_ref().map(|sent| content.expected(sent).into()))
            }
            (Type::Option(content), _) => Value::Option(Some(content.expected(sent).into())),
            (Type::List(element), Value::List(sent)) => {
                Value::List(sent.iter().map(|sent| element.expected(sent)).collect())
            }
            (Type::Pair([a, b]), Value::List(sent)) => {
                Value::List(vec![a.expected(&sent[0]), b.expected(&sent[1])])
            }
            (Type::Map([key, value]), Value::Map(sent)) => Value::Map(
                sent.iter().map(|entry| (key.expected(&entry.0), value.expected(&entry.1))).collect(),
            ),
            (Type::Struct(fields), Value::Struct(sent)) => {
                let sent = |name| sent.get(name).unwrap_or(&Value::Option(None));
                Value::Struct(fields.iter().map(|(name, field)| (name, field.expected(sent(name)))).collect())
            }
            (Type::Enum(variants), Value::Variant(name, sent)) => {
                Value::Variant(name, variants.types[variants.index(name).unwrap()].expected(sent).into())
            }
            _ => sent.clone(),
        }
    }
}

struct Typed<'v>(Type, &'v Value);

impl Serialize for Typed<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let byte =
            |value: &Value| if let Value::Integer(number) = value { *number as u8 } else { unreachable!() };
        match (self.0, self.1) {
            (Type::Unit, _) => serializer.serialize_unit(),
            (Type::Byte, value) => serializer.serialize_u8(byte(value)),
            (_, Value::Integer(number)) => serializer.serialize_i128(*number),
            (_, Value::FloatBits(bits)) => serializer.serialize_f64(f64::from_bits(*bits)),
            (_, Value::Text(text)) => serializer.serialize_str(text),
            (Type::Bytes, Value::List(bytes)) => {
                serializer.serialize_bytes(&Vec::from_iter(bytes.iter().map(byte)))
            }
            (Type::Option(content), Value::Option(value)) => {
                value.as_ref().map(|value| Typed(*content, value)).serialize(serializer)
            }
            (Type::List(element), Value::List(values)) => {
                serializer.collect_seq(values.iter().map(|value| Typed(*element, value)))
            }
            (Type::Pair(parts), Value::List(values)) => {
                let mut out = serializer.serialize_tuple(2)?;
                parts
                    .iter()
                    .zip(values)
                    .try_for_each(|(part, value)| out.serialize_element(&Typed(*part, value)))?;
                out.end()
            }
            (Type::Map([key, value]), Value::Map(entries)) => serializer
                .collect_map(entries.iter().map(|entry| (Typed(*key, &entry.0), Typed(*value, &entry.1)))),
            (Type::Struct(fields), Value::Struct(values)) => {
                let mut out = serializer.serialize_struct(fields.type_name, values.len())?;
                fields
                    .iter()
                    .try_for_each(|(name, field)| out.serialize_field(name, &Typed(field, &values[name])))?;
                out.end()
            }
            (Type::Enum(variants), Value::Variant(name, value)) => {
                let index = variants.index(name).unwrap();
                serializer.serialize_newtype_variant(
                    variants.type_name,
                    index as u32,
                    name,
                    &Typed(variants.types[index], value),
                )
            }
            mismatch => panic!("the value does not have its type: {mismatch:?}"),
        }
    }
}

impl<'de> DeserializeSeed<'de> for Type {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        let byte = |byte: u8| Value::Integer(byte.into());
        match self {
            Type::Unit => <()>::deserialize(deserializer).map(|()| Value::Unit),
            Type::Byte => u8::deserialize(deserializer).map(byte),
            Type::Wide => i128::deserialize(deserializer).map(Value::Integer),
            Type::Float => f64::deserialize(deserializer).map(|float| Value::FloatBits(float.to_bits())),
            Type::Text => String::deserialize(deserializer).map(Value::Text),
            Type::Bytes => Bytes::deserialize(deserializer)
                .map(|bytes| Value::List(bytes.into_iter().map(byte).collect())),
            Type::Option(_) => deserializer.deserialize_option(self),
            Type::List(_) => deserializer.deserialize_seq(self),
            Type::Pair(_) => deserializer.deserialize_tuple(2, self),
            Type::Map(_) => deserializer.deserialize_map(self),
            Type::Struct(fields) => deserializer.deserialize_struct(fields.type_name, fields.names, self),
            Type::Enum(variants) => deserializer.deserialize_enum(variants.type_name, variants.names, self),
        }
    }
}

/// Reads containers as serde's derive does.
impl<'de> Visitor<'de> for Type {
    type Value = Value;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.fmt(f)
    }

    fn visit_none<E: Error>(self) -> Result<Value, E> {
        Ok(Value::Option(None))
    }

    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        let Type::Option(content) = self else { unreachable!() };
        Ok(Value::Option(Some(content.deserialize(deserializer)?.into())))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut access: A) -> Result<Value, A::Error> {
        let mut read = |types: &mut dyn Iterator<Item = &Type>| -> Result<Vec<_>, _> {
            types.map_while(|element| access.next_element_seed(*element).transpose()).collect()
        };
        Ok(match self {
            Type::List(element) => Value::List(read(&mut std::iter::repeat(element))?),
            Type::Pair(parts) => Value::List(read(&mut parts.iter())?),
            Type::Struct(fields) => {
                Value::Struct(fields.names.iter().copied().zip(read(&mut fields.types.iter())?).collect())
            }
            _ => unreachable!(),
        })
    }

    fn visit_map<A: MapAccess<'de>>(self, mut access: A) -> Result<Value, A::Error> {
        if let Type::Map([key, value]) = self {
            let entries = std::iter::from_fn(|| access.next_entry_seed(*key, *value).transpose());
            return entries.collect::<Result<_, _>>().map(Value::Map);
        }
        let Type::Struct(fields) = self else { unreachable!() };
        let mut values: BTreeMap<_, _> = fields.iter().map(|(name, _)| (name, Value::Option(None))).collect();
        while let Some(name) = access.next_key::<String>()? {
            match fields.index(&name) {
                Some(index) => {
                    values.insert(fields.names[index], access.next_value_seed(fields.types[index])?);
                }
                None => _ = access.next_value::<IgnoredAny>()?,
            }
        }
        Ok(Value::Struct(values))
    }

    fn visit_enum<A: EnumAccess<'de>>(self, access: A) -> Result<Value, A::Error> {
        #[derive(Deserialize)]
        #[serde(field_identifier)]
        enum Identifier {
            Any(serde_json::Value),
        }
        let Type::Enum(variants) = self else { unreachable!() };
        let (Identifier::Any(id), content) = access.variant()?;
        let index = id.as_u64().map(|index| index as usize).or_else(|| variants.index(id.as_str()?)).unwrap();
        Ok(Value::Variant(variants.names[index], content.newtype_variant_seed(variants.types[index])?.into()))
    }
}

thread_local!(static CURRENT_TYPE: Cell<Type> = const { Cell::new(Type::Unit) });

/// A value of the type in `CURRENT_TYPE`.
struct Message(Value);

impl Serialize for Message {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        Typed(CURRENT_TYPE.get(), &self.0).serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Message {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        CURRENT_TYPE.get().deserialize(deserializer).map(Self)
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2_000, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn compatible_changes_of_random_types_deliver_the_right_values(seed: u64) {
        let rng = &mut Rng::with_seed(seed);
        let old = Type::random(rng, 5);
        let new = old.change(rng);
        let [sender, receiver] = [old, new].map(|version| {
            CURRENT_TYPE.set(version);
            Layout::new("Orders/place", MessageType::of::<Message>(), None)
        });
        for _ in 0..4 {
            let (sent, mut out) = (Message(old.random_value(rng)), BytesMut::new());
            CURRENT_TYPE.set(old);
            sender.encode(Codec::Bincode, &sent, &mut out).unwrap();
            prop_assert_eq!(Codec::of_message(&out), Codec::Bincode);
            let bincode = out.split().freeze();
            let json = sender.convert(&bincode, Codecs::ONLY_JSON, false).unwrap();
            let named = sender.convert(&bincode, Codec::Named.into(), false).unwrap();
            prop_assert_eq!(&named_to_json(&named).unwrap(), &json);

            sender.encode(Codec::Named, &sent, &mut out).unwrap();
            prop_assert_eq!(&out, &named);

            CURRENT_TYPE.set(new);
            let bincode = (sender.description() == receiver.description()).then_some(bincode);
            for message in [json, named].into_iter().chain(bincode) {
                prop_assert_eq!(receiver.decode::<Message>(&message).unwrap().0, new.expected(&sent.0), "{:?}", message);
            }
        }
    }
}
