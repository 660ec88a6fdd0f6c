//! Finds the methods, fields or variants of two versions that belong together.

/// A method, field or variant in two versions.
pub(super) enum Pair<T> {
    Added(T),
    Removed(T),
    /// The old and the new item, and whether the receiver knows the sender's name forward and backward.
    Kept(T, T, [bool; 2]),
}

/// Pairs the items of which one version reads the other. `names` returns the name and the aliases of an item.
pub(super) fn pair_by_name<'s, T: Copy>(
    old: &[T],
    new: &[T],
    names: impl Fn(T) -> (&'s String, &'s Vec<String>),
) -> Vec<Pair<T>> {
    let reads = |receiver, sender| {
        names(receiver).0 == names(sender).0 || names(receiver).1.contains(names(sender).0)
    };
    let pair = |old, new| {
        let is_read = [reads(new, old), reads(old, new)];
        is_read.contains(&true).then_some(Pair::Kept(old, new, is_read))
    };
    let kept = old.iter().flat_map(|old| new.iter().filter_map(|new| pair(*old, *new)));
    let removed = old.iter().filter(|old| new.iter().all(|new| pair(**old, *new).is_none()));
    let added = new.iter().filter(|new| old.iter().all(|old| pair(*old, **new).is_none()));
    kept.chain(removed.copied().map(Pair::Removed)).chain(added.copied().map(Pair::Added)).collect()
}

/// Returns each removed item with each added one.
pub(super) fn replacements<T: Copy>(pairs: &[Pair<T>]) -> Vec<(T, T)> {
    let removed =
        pairs.iter().filter_map(|pair| if let Pair::Removed(old) = pair { Some(*old) } else { None });
    let added = pairs.iter().filter_map(|pair| if let Pair::Added(new) = pair { Some(*new) } else { None });
    removed.flat_map(|old| added.clone().map(move |new| (old, new))).collect()
}
