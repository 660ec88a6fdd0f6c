//! The id of a method in the wire protocol.

use std::fmt;

/// The id of a method in the wire protocol: the 64-bit FNV-1a hash of `Service/method`.
///
/// The id does not change when other methods are added, moved or removed by `cfg`, as an index would. If the ids
/// of two methods of a server collide, building the server returns an error.
///
/// Source: Fowler, Noll, Vo, <https://datatracker.ietf.org/doc/html/rfc9923>.
///
/// ```
/// use rpcnet::MethodId;
///
/// assert_eq!(MethodId::from_name("Greeter/greet"), MethodId::from_name("Greeter/greet"));
/// assert_ne!(MethodId::from_name("Greeter/greet"), MethodId::from_name("Greeter/leave"));
/// ```
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MethodId(u64);

impl MethodId {
    const OFFSET_BASIS: u64 = 0xcbf2_9ce4_8422_2325;
    const PRIME: u64 = 0x0000_0100_0000_01b3;

    /// Returns the id of the method with this full name: `Service/method`, or the name under which an untyped method
    /// was registered.
    pub const fn from_name(name: &str) -> Self {
        let bytes = name.as_bytes();
        let mut hash = Self::OFFSET_BASIS;
        let mut index = 0;
        while index < bytes.len() {
            hash = (hash ^ bytes[index] as u64).wrapping_mul(Self::PRIME);
            index += 1;
        }
        Self(hash)
    }

    pub(crate) const fn to_bits(self) -> u64 {
        self.0
    }

    pub(crate) const fn from_bits(bits: u64) -> Self {
        Self(bits)
    }
}

impl fmt::Display for MethodId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

impl fmt::Debug for MethodId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "MethodId({self})")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_match_the_published_fnv_1a_test_vectors() {
        assert_eq!(MethodId::from_name("").to_bits(), 0xcbf2_9ce4_8422_2325);
        assert_eq!(MethodId::from_name("a").to_bits(), 0xaf63_dc4c_8601_ec8c);
        assert_eq!(MethodId::from_name("foobar").to_bits(), 0x8594_4171_f739_67e8);
    }
}
