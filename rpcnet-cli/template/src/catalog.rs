//! The items that are for sale.

/// Returns the price in cents, or `None` for an unknown item.
pub(crate) async fn price_of(item: &str) -> rpcnet::Result<Option<u64>> {
    Ok(match item {
        "lamp" => Some(4_900),
        "piano" => Some(900_000),
        _ => None,
    })
}
