//! The rule by which callers share a limit.
//!
//! Any caller can fill a limit, and running calls cannot give their room back. A limit therefore has a reserve beyond it, and a
//! caller gets room there only if at least as much stays free as it already holds. The caller that has filled the limit gets
//! nothing, the next one about half of the reserve, and a third one half of the rest.
//!
//! This is the dynamic threshold of Choudhury and Hahne for shared buffers. It needs no count of the callers.

/// A quarter of each default limit has room for several large requests, and adds little to the memory of a process.
const LIMIT_PER_RESERVE: usize = 4;

/// Returns the size of the reserve beyond `limit`.
pub fn size(limit: usize) -> usize {
    limit / LIMIT_PER_RESERVE
}

/// Returns whether a caller may take `needed` of the `free` part of a reserve. `held` is its use of the limit and the reserve.
pub fn admits(held: usize, needed: usize, free: usize) -> bool {
    held.saturating_add(needed) <= free
}
