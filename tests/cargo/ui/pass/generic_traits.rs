//! Generic traits: type and const parameters, defaults, bounds, supertraits and `where` clauses.

#![deny(warnings)]

use std::{collections::BTreeMap, fmt::Debug, hash::Hash, sync::Mutex};

use rpcnet::prelude::*;

trait Audit {
    fn audited(&self) -> bool;
}

trait StoreName<V> {
    const SERVICE: &'static str;
}

impl StoreName<String> for u8 {
    const SERVICE: &'static str = "kv.v2";
}

/// `K` and `V` need no serde bounds here: the generated client and server require them.
#[rpc_trait(name = <K as StoreName<V>>::SERVICE)]
trait Store<K, V = String>: Audit + Debug
where
    K: Ord + StoreName<V>,
    Self: Sized,
{
    async fn put(&self, key: K, value: V) -> rpcnet::Result<Option<V>>;

    async fn all(&self) -> Result<Vec<(K, V)>, K>;
}

trait FixedName<const N: usize> {
    const SERVICE: &'static str;
}

impl FixedName<3> for i8 {
    const SERVICE: &'static str = "Triples";
}

#[rpc_trait(name = <T as FixedName<N>>::SERVICE)]
trait Fixed<T: Copy + Hash, const N: usize>
where
    T: FixedName<N>,
{
    async fn reverse(&self, items: Vec<T>) -> Result<(usize, Vec<T>), T>;
}

#[derive(Debug, Default)]
struct Memory(Mutex<BTreeMap<u8, String>>);

impl Audit for Memory {
    fn audited(&self) -> bool {
        true
    }
}

impl Store<u8> for Memory {
    async fn put(&self, key: u8, value: String) -> rpcnet::Result<Option<String>> {
        assert!(self.audited());
        Ok(self.0.lock().unwrap().insert(key, value))
    }

    async fn all(&self) -> Result<Vec<(u8, String)>, u8> {
        Ok(self.0.lock().unwrap().iter().map(|(key, value)| (*key, value.clone())).collect())
    }
}

impl Fixed<i8, 3> for Memory {
    async fn reverse(&self, items: Vec<i8>) -> Result<(usize, Vec<i8>), i8> {
        Ok((3, items.into_iter().rev().collect()))
    }
}

#[tokio::test]
async fn calls_generic_services() {
    let server = Server::builder()
        .service(StoreServer::new(Memory::default()))
        .service(FixedServer::new(Memory::default()))
        .bind("127.0.0.1:0")
        .await
        .unwrap();
    let address = server.local_addr();
    tokio::spawn(server.serve());
    let channel = Channel::connect(address).await.unwrap();

    let store = StoreClient::<u8>::new(channel.clone());
    assert_eq!(store.put(1, "one".to_owned()).await.unwrap(), None);
    assert_eq!(store.clone().all().await.unwrap(), [(1, "one".to_owned())]);
    let fixed: FixedClient<i8, 3> = FixedClient::new(channel);
    assert_eq!(fixed.reverse(vec![1, 2, 3]).await.unwrap(), (3, vec![3, 2, 1]));
}

trait ShardName<const N: usize> {
    const SERVICE: &'static str;
}

impl ShardName<0> for () {
    const SERVICE: &'static str = "Shard0";
}

impl ShardName<1> for () {
    const SERVICE: &'static str = "Shard1";
}

#[rpc_trait(name = <() as ShardName<N>>::SERVICE)]
trait Shard<const N: usize>
where
    (): ShardName<N>,
{
    async fn number(&self) -> rpcnet::Result<usize> {
        Ok(N)
    }
}

impl Shard<0> for () {}
impl Shard<1> for () {}

#[tokio::test]
async fn each_value_of_a_const_parameter_is_its_own_service() {
    let server =
        Server::builder().service(ShardServer::<_, 0>::new(())).service(ShardServer::<_, 1>::new(()));
    let channel = server.in_process().unwrap();

    assert_eq!(ShardClient::<0, _>::new(channel.clone()).number().await.unwrap(), 0);
    assert_eq!(ShardClient::<1, _>::new(channel).number().await.unwrap(), 1);
}
