#[rpc_trait(name = <K as StoreName<V, N>>::SERVICE)]
pub(crate) trait Store<K, V = String, const N: usize = 4>: Audit
where
    K: Ord + StoreName<V, N>,
    Self: Sized,
{
    #[rpc(rename = "fetch")]
    async fn get(&self, key: K) -> Result<Option<V>, [u8; N]>;
}
