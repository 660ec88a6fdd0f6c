//! A set of node numbers with one bit per node, so that the views of 10 000 nodes take 12.5 MB.

/// A bit set of node numbers with its length.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct NodeSet {
    words: Vec<u64>,
    len: usize,
}

impl NodeSet {
    pub(crate) fn with_capacity(nodes: usize) -> Self {
        Self { words: vec![0; nodes.div_ceil(64)], len: 0 }
    }

    /// Returns `true` if the set did not contain the number.
    pub(crate) fn insert(&mut self, number: u32) -> bool {
        let (word, bit) = bit_position(number);
        let is_new = self.words[word] & bit == 0;
        self.words[word] |= bit;
        self.len += usize::from(is_new);
        is_new
    }

    /// Returns `true` if the set contained the number.
    pub(crate) fn remove(&mut self, number: u32) -> bool {
        let (word, bit) = bit_position(number);
        let was_present = self.words[word] & bit != 0;
        self.words[word] &= !bit;
        self.len -= usize::from(was_present);
        was_present
    }

    pub(crate) fn contains(&self, number: u32) -> bool {
        let (word, bit) = bit_position(number);
        self.words[word] & bit != 0
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Returns the first eight numbers that only one of the two sets contains.
    pub(crate) fn first_differences(&self, other: &Self) -> Vec<u32> {
        let differs = |number: &u32| self.contains(*number) != other.contains(*number);
        (0..self.words.len() as u32 * 64).filter(differs).take(8).collect()
    }
}

fn bit_position(number: u32) -> (usize, u64) {
    (number as usize / 64, 1 << (number % 64))
}
