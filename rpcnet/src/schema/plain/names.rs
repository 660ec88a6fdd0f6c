//! Names types by their content, so that the order of the methods has no effect.
//!
//! Several types can have one name in Rust. Each of them gets the parts that distinguish it from the others: `PageOfOrder` for
//! another type of a member, and `ItemWithPrice` for a further member. Types with the same name and content become one.

use std::collections::{BTreeMap, BTreeSet};

use super::{Form, NamedType, Shape, draft::Origin};

/// The depth to which the contents of two types are compared.
const ROUNDS_MAX: usize = 64;

/// The maximum number of distinguishing words per type, and the maximum nesting of types in a name.
const WORDS_MAX: usize = 4;

type Types = BTreeMap<String, NamedType>;
type Origins = BTreeMap<String, Origin>;

/// A number for each id. Equal types have the same number, and the order of the numbers depends only on the contents.
type Ranks<'t> = BTreeMap<&'t str, usize>;

/// Returns the name for each id.
pub(super) fn assign(types: &Types, origins: &Origins) -> BTreeMap<String, String> {
    let ranks = rank(types, origins);
    let distinct: BTreeMap<_, _> = ranks.iter().map(|(id, rank)| (*rank, *id)).collect();
    let namer = Namer::new(types, origins, &ranks, &distinct);

    // An owner precedes its parts, and a declared name takes precedence over a derived one.
    let mut order: Vec<_> = distinct.values().copied().collect();
    order.sort_by_key(|id| (depth(origins, id), namer.words.contains_key(&ranks[id])));

    let mut names = BTreeMap::new();
    let mut uses = BTreeMap::new();
    for id in order {
        let wanted = match &origins[id] {
            Origin::Declared(_) => namer.name(ranks[id], &mut Vec::new()),
            Origin::Part { owner, name } => format!("{}.{name}", names[&ranks[&**owner]]),
        };
        names.insert(ranks[id], reserve(&mut uses, &wanted));
    }
    ranks.iter().map(|(id, rank)| ((*id).to_owned(), names[rank].clone())).collect()
}

/// Returns `wanted`, with a number if it is taken. `uses` has the last number for each name.
fn reserve(uses: &mut BTreeMap<String, usize>, wanted: &str) -> String {
    let mut name = wanted.to_owned();
    while uses.contains_key(&name) {
        let number = uses.entry(wanted.to_owned()).and_modify(|number| *number += 1).or_insert(1);
        name = format!("{wanted}_{number}");
    }
    uses.insert(name.clone(), 1);
    name
}

fn depth(origins: &Origins, id: &str) -> usize {
    match &origins[id] {
        Origin::Declared(_) => 0,
        Origin::Part { owner, .. } => depth(origins, owner) + 1,
    }
}

/// Starts with all types equal, and separates them until they are stable, as in the minimization of an automaton.
fn rank<'t>(types: &'t Types, origins: &Origins) -> Ranks<'t> {
    let mut ranks: Ranks<'t> = types.keys().map(|id| (&**id, 0)).collect();
    for _ in 0..ROUNDS_MAX {
        let signature = |(id, named): (&'t String, &NamedType)| {
            let mut named = named.clone();
            for shape in named.form.shapes_mut() {
                shape.rename(&|id| ranks[id].to_string());
            }

            let (name, owner) = match &origins[id] {
                Origin::Declared(name) => (name, None),
                Origin::Part { owner, name } => (name, Some(ranks[&**owner])),
            };
            (&**id, (ranks[&**id], name, owner, named))
        };
        let signatures: Vec<_> = types.iter().map(signature).collect();

        let sorted: BTreeSet<_> = signatures.iter().map(|(_, signature)| signature).collect();
        let numbers: BTreeMap<_, _> = sorted.into_iter().zip(0..).collect();
        let refined = signatures.iter().map(|(id, signature)| (*id, numbers[signature])).collect();
        if ranks == refined {
            return ranks;
        }
        ranks = refined;
    }

    // Types may differ at a greater depth, so none are merged.
    types.keys().map(|id| &**id).zip(0..).collect()
}

/// A part of a type's content that can appear in its name.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Word {
    Member(String),
    /// A type without a name, such as `U32`.
    Scalar(String),
    /// Precedes the words of its content: `ListOf`.
    Container(&'static str),
    /// The rank of a named type.
    Named(usize),
}

/// The words of a type, each with its position in the type.
type Content = Vec<(String, Word)>;

struct Namer<'t> {
    types: &'t Types,
    origins: &'t Origins,
    ranks: &'t Ranks<'t>,
    /// One id per rank.
    distinct: &'t BTreeMap<usize, &'t str>,
    /// The distinguishing words of the types whose declared name is ambiguous, by rank.
    words: BTreeMap<usize, Vec<Word>>,
}

impl<'t> Namer<'t> {
    fn new(
        types: &'t Types,
        origins: &'t Origins,
        ranks: &'t Ranks<'t>,
        distinct: &'t BTreeMap<usize, &'t str>,
    ) -> Self {
        let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for id in distinct.values() {
            if let Origin::Declared(name) = &origins[*id] {
                groups.entry(name).or_default().push(*id);
            }
        }

        let mut namer = Self { types, origins, ranks, distinct, words: BTreeMap::new() };
        for group in groups.values().filter(|group| group.len() > 1) {
            namer.distinguish(group);
        }
        namer
    }

    /// Finds for each type the words that some other type of the group lacks.
    fn distinguish(&mut self, group: &[&str]) {
        let contents: Vec<_> = group.iter().map(|id| self.content(id, "")).collect();
        let mut counts: BTreeMap<_, usize> = BTreeMap::new();
        for entry in contents.iter().flat_map(BTreeSet::from_iter) {
            *counts.entry(entry).or_default() += 1;
        }

        for (id, content) in group.iter().zip(&contents) {
            let own =
                content.iter().filter(|entry| counts[entry] < group.len()).map(|(_, word)| word.clone());
            let (members, others): (Vec<_>, Vec<_>) = own.partition(|word| matches!(word, Word::Member(_)));

            let mut words = if members.is_empty() { others } else { members };
            let mut seen = BTreeSet::from([Word::Named(self.ranks[id])]);
            words.retain(|word| seen.insert(word.clone()));
            words.truncate(WORDS_MAX);
            self.words.insert(self.ranks[id], words);
        }
    }

    fn content(&self, id: &str, position: &str) -> Content {
        let member = |name: &str| (position.to_owned(), Word::Member(name.to_owned()));

        let mut content = Content::new();
        match &self.types[id].form {
            Form::Alias(shape) => self.add_words(id, shape, position, &mut content),
            Form::Strings(strings) => content.extend(strings.iter().map(|string| member(string))),
            Form::Object { members, rest } => {
                for field in members {
                    content.push(member(&field.name));
                    self.add_words(id, &field.shape, &format!("{position}.{}", field.name), &mut content);
                }
                rest.iter().for_each(|rest| self.add_words(id, rest, position, &mut content));
            }
            Form::Union { variants, .. } => {
                variants.iter().for_each(|variant| self.add_words(id, variant, position, &mut content));
            }
        }
        content
    }

    /// Adds the words for a shape in the type `outer`.
    fn add_words(&self, outer: &str, shape: &Shape, position: &str, content: &mut Content) {
        let word = match shape {
            Shape::Named(id) => match &self.origins[id] {
                Origin::Part { owner, name } if owner == outer => {
                    content.push((position.to_owned(), Word::Member(name.clone())));
                    return content.extend(self.content(id, &format!("{position}.{name}")));
                }
                _ => Word::Named(self.ranks[&**id]),
            },
            Shape::Literal(text) => Word::Member(text.clone()),
            Shape::Nullable(_) => Word::Container("Optional"),
            Shape::List(_) => Word::Container("ListOf"),
            Shape::Tuple(_) => Word::Container("TupleOf"),
            Shape::Map(..) => Word::Container("MapOf"),
            Shape::Any => Word::Scalar("Any".to_owned()),
            Shape::Null => Word::Scalar("Unit".to_owned()),
            Shape::Bool => Word::Scalar("Bool".to_owned()),
            Shape::Unsigned(bits) => Word::Scalar(format!("U{bits}")),
            Shape::Signed(bits) => Word::Scalar(format!("I{bits}")),
            Shape::Float(bits) => Word::Scalar(format!("F{bits}")),
            Shape::Char => Word::Scalar("Char".to_owned()),
            Shape::Text(format) => Word::Scalar(pascal_case(format.as_deref().unwrap_or("string"))),
            Shape::Binary => Word::Scalar("Bytes".to_owned()),
        };
        content.push((position.to_owned(), word));

        for (index, child) in shape.clone().children_mut().into_iter().enumerate() {
            self.add_words(outer, child, &format!("{position}[{index}]"), content);
        }
    }

    /// Returns the name that a type should have. `outer` has the types whose names will contain it.
    fn name(&self, rank: usize, outer: &mut Vec<usize>) -> String {
        let (Origin::Declared(base) | Origin::Part { name: base, .. }) = &self.origins[self.distinct[&rank]];
        let mut name = base.clone();
        let Some(words) = self.words.get(&rank).filter(|_| outer.len() < WORDS_MAX) else { return name };

        outer.push(rank);
        let mut link = if matches!(words.first(), Some(Word::Member(_))) { "With" } else { "Of" };
        for word in words {
            let text = match word {
                Word::Member(member) => pascal_case(member),
                Word::Scalar(text) => text.clone(),
                Word::Container(text) => (*text).to_owned(),
                Word::Named(rank) if outer.contains(rank) => continue,
                Word::Named(rank) => self.name(*rank, outer),
            };
            name.extend([link, &text]);
            link = if matches!(word, Word::Container(_)) { "" } else { "And" };
        }
        outer.pop();
        name
    }
}

pub(super) fn pascal_case(name: &str) -> String {
    let mut result = String::new();
    for word in name.split(|character: char| !character.is_alphanumeric()) {
        let mut characters = word.chars();
        result.extend(characters.next().into_iter().flat_map(char::to_uppercase).chain(characters));
    }
    result
}
