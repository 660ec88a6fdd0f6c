//! The visible members except this node, in random order.

use fastrand::Rng;

use crate::base::NodeId;

/// A shuffled list with a cursor, for random samples and for rounds that visit every member (SWIM, §4.3).
#[derive(Debug, Default)]
pub(super) struct ShuffledPeers {
    ids: Vec<NodeId>,
    cursor: usize,
}

impl ShuffledPeers {
    pub(super) fn len(&self) -> usize {
        self.ids.len()
    }

    /// Adds a member that is not in the list.
    pub(super) fn insert(&mut self, id: NodeId, rng: &mut Rng) {
        debug_assert!(!self.ids.contains(&id), "a member is added only when it becomes visible");
        // An inside-out shuffle step: all orders stay equally likely.
        let index = rng.usize(..=self.ids.len());
        if self.ids.len() == self.ids.capacity() {
            // Grows by an eighth instead of doubling. Each simulated node has such a list, and it rarely grows.
            self.ids.reserve_exact(self.ids.len() / 8 + 8);
        }
        self.ids.push(id);
        let last = self.ids.len() - 1;
        self.ids.swap(index, last);
    }

    pub(super) fn remove(&mut self, id: NodeId) {
        if let Some(index) = self.ids.iter().position(|&peer| peer == id) {
            self.ids.swap_remove(index);
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.ids.iter().copied()
    }

    /// Returns the next member of the round, and reshuffles the list after a round.
    pub(super) fn next_peer(&mut self, rng: &mut Rng) -> Option<NodeId> {
        if self.cursor >= self.ids.len() {
            self.cursor = 0;
            rng.shuffle(&mut self.ids);
        }
        let id = self.ids.get(self.cursor).copied();
        self.cursor += 1;
        id
    }

    /// Returns up to `count` distinct random members that `eligible` accepts. Examines at most `4 * count + 8` members,
    /// so the cost does not grow with the list if few are eligible.
    pub(super) fn sample(
        &self,
        count: usize,
        rng: &mut Rng,
        mut eligible: impl FnMut(NodeId) -> bool,
    ) -> Vec<NodeId> {
        let mut chosen = Vec::with_capacity(count.min(self.ids.len()));
        if self.ids.is_empty() {
            return chosen;
        }
        // Consecutive members from a random start are distinct, which saves a set of the members already chosen.
        let start = rng.usize(..self.ids.len());
        let examined = self.ids.len().min(4 * count + 8);
        for offset in 0..examined {
            let id = self.ids[(start + offset) % self.ids.len()];
            if chosen.len() < count && eligible(id) {
                chosen.push(id);
            }
        }
        chosen
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use uuid::Uuid;

    #[test]
    fn a_round_visits_every_member_once() {
        let mut rng = Rng::with_seed(1);
        let mut peers = ShuffledPeers::default();
        let all: Vec<_> = (0..9).map(|number| NodeId::new(Uuid::from_u128(number))).collect();
        all.iter().for_each(|&id| peers.insert(id, &mut rng));
        let mut visited: Vec<_> = (0..9).filter_map(|_| peers.next_peer(&mut rng)).collect();
        visited.sort();
        assert_eq!(visited, all);
    }

    #[test]
    fn samples_distinct_eligible_members() {
        let mut rng = Rng::with_seed(2);
        let mut peers = ShuffledPeers::default();
        (0..30).for_each(|number| peers.insert(NodeId::new(Uuid::from_u128(number)), &mut rng));
        let mut sample = peers.sample(3, &mut rng, |id| id.as_uuid().as_u128() % 2 == 0);
        sample.sort();
        sample.dedup();
        assert_eq!(sample.len(), 3);
        assert!(sample.iter().all(|id| id.as_uuid().as_u128() % 2 == 0));
    }
}
