//! The functions of one service.

use crate::types::*;

// {methods}

pub async fn calls() -> usize {
    let mut answered = 0;
    // {calls}
    answered
}
