//! The position of a resumable stream: the items that its reader has received.

use bytes::{Bytes, BytesMut};

use crate::wire::Limits;

/// An item or a cursor that fits into `P`, the type of the parameter that `#[rpc(resume = "…")]` names.
///
/// If `P` implemented the trait, the compiler would infer the item from it, and report a mismatch in generated code.
#[diagnostic::on_unimplemented(
    message = "`{P}` cannot hold the position of this stream",
    label = "expected `Option<{Self}>` or `Vec<{Self}>`",
    note = "`Option` gets the last item and `Vec` all items; with `#[rpc(cursor = \"field\")]`, they get this field of the items"
)]
pub trait PartOfPosition<P> {
    /// Whether the position consists of all items.
    const KEEPS_ALL: bool;

    /// Moves `position` behind `item`.
    fn advance(position: &mut P, item: Self);
}

#[diagnostic::do_not_recommend]
impl<T> PartOfPosition<Option<T>> for T {
    const KEEPS_ALL: bool = false;

    fn advance(position: &mut Option<T>, item: T) {
        *position = Some(item);
    }
}

#[diagnostic::do_not_recommend]
impl<T> PartOfPosition<Vec<T>> for T {
    const KEEPS_ALL: bool = true;

    fn advance(position: &mut Vec<T>, item: T) {
        position.push(item);
    }
}

/// The encoded items that the position needs. They stay encoded until a stream breaks, so that their type needs no `Clone`.
pub(super) enum ReceivedItems {
    Last(Option<Bytes>),
    /// The items are copied, because a slice would keep the buffer of its whole frame.
    All {
        bytes: BytesMut,
        lengths: Vec<u32>,
    },
    TooLarge,
}

impl ReceivedItems {
    pub(super) fn new(keeps_all: bool) -> Self {
        if keeps_all { Self::All { bytes: BytesMut::new(), lengths: Vec::new() } } else { Self::Last(None) }
    }

    pub(super) fn push(&mut self, item: &Bytes) {
        match self {
            Self::Last(last) => *last = Some(item.clone()),
            // Empty items need memory too.
            Self::All { bytes, lengths } if (bytes.len() + item.len()).max(lengths.len()) <= bytes_max() => {
                bytes.extend_from_slice(item);
                lengths.push(item.len() as u32);
            }
            _ => *self = Self::TooLarge,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        match self {
            Self::Last(last) => last.is_none(),
            Self::All { lengths, .. } => lengths.is_empty(),
            Self::TooLarge => false,
        }
    }

    /// Returns the items in their order, or why they are missing.
    pub(super) fn iter(&self) -> Result<Box<dyn Iterator<Item = &[u8]> + '_>, String> {
        match self {
            Self::Last(last) => Ok(Box::new(last.as_deref().into_iter())),
            Self::All { bytes, lengths } => {
                let mut rest = &bytes[..];
                Ok(Box::new(lengths.iter().filter_map(move |length| rest.split_off(..*length as usize))))
            }
            Self::TooLarge => Err(format!(
                "its items have more than {} bytes, which is the default of `Limits::message_bytes_max`; resume with an \
                 `Option`, which gets only the last item",
                bytes_max()
            )),
        }
    }
}

fn bytes_max() -> usize {
    Limits::default().message_bytes_max as usize
}
