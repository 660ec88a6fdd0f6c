//! The client and the server of a generic trait require serde's traits only of the types that are sent.

#![deny(warnings)]

use std::{borrow::Cow, collections::HashMap, hash::Hash, marker::PhantomData, rc::Rc};

use rpcnet::{InProcessChannel, prelude::*, schema::Schema};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

trait Chain {
    type Hash: Send;
    type Proof;
}

/// Implements neither `Serialize` nor `Send`.
struct Bitcoin(PhantomData<Rc<()>>);

impl Chain for Bitcoin {
    type Hash = u64;
    type Proof = Rc<()>;
}

#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
struct Height<B>(u32, PhantomData<fn() -> B>);

trait BlocksName<const N: usize> {
    const SERVICE: &'static str;
}

impl BlocksName<2> for Bitcoin {
    const SERVICE: &'static str = "Blocks";
}

#[rpc_trait(name = <B as BlocksName<N>>::SERVICE)]
trait Blocks<B: Chain + BlocksName<N>, const N: usize = 2> {
    async fn parent(&self, hash: B::Hash) -> Result<Option<B::Hash>, <B as Chain>::Hash>;
    async fn height(&self, request_id: Uuid, hashes: [B::Hash; N]) -> rpcnet::Result<Height<B>>;
    async fn echo(&self, hashes: Streaming<B::Hash>) -> rpcnet::Result<Streaming<B::Hash>>;
    #[rpc(blocking)]
    fn genesis(&self) -> rpcnet::Result<B::Hash>;
    #[cfg(test)]
    async fn tips(&self) -> Result<Streaming<Vec<B::Hash>>, ()>;
    #[cfg(test)]
    async fn range(&self, last: Box<B::Hash>) -> rpcnet::Result<(B::Hash, B::Hash)>;
    #[cfg(not(test))]
    async fn prove(&self, proof: B::Proof, other: B::Missing) -> rpcnet::Result<Streaming<Missing<B>>>;
}

struct Node;

impl Blocks<Bitcoin> for Node {
    async fn parent(&self, hash: u64) -> Result<Option<u64>, u64> {
        Ok(hash.checked_sub(1))
    }

    async fn height(&self, _: Uuid, _: [u64; 2]) -> rpcnet::Result<Height<Bitcoin>> {
        Ok(Height(7, PhantomData))
    }

    async fn echo(&self, hashes: Streaming<u64>) -> rpcnet::Result<Streaming<u64>> {
        Ok(hashes)
    }

    fn genesis(&self) -> rpcnet::Result<u64> {
        Ok(1)
    }

    async fn tips(&self) -> Result<Streaming<Vec<u64>>, ()> {
        Ok(Streaming::iter([vec![9]]))
    }

    async fn range(&self, last: Box<u64>) -> rpcnet::Result<(u64, u64)> {
        Ok((1, *last))
    }
}

#[tokio::test]
async fn a_parameter_that_is_not_sent_needs_no_serde() {
    let blocks = BlocksClient::<Bitcoin, 2, _>::in_process(Node);

    assert_eq!(blocks.parent(5).await.unwrap(), Some(4));
    assert_eq!(blocks.height(Uuid::from_u128(7), [1, 2]).await.unwrap().0, 7);
    assert_eq!(blocks.echo(Streaming::iter([3])).await.unwrap().next().await.unwrap().unwrap(), 3);
    assert_eq!(blocks.genesis().await.unwrap(), 1);
    assert_eq!(blocks.tips().await.unwrap().next().await.unwrap().unwrap(), [9]);
    assert_eq!(tokio::spawn(async move { blocks.range(Box::new(4)).await }).await.unwrap().unwrap(), (1, 4));
    assert_eq!(Schema::of::<BlocksClient<Bitcoin>>().services["Blocks"].methods.len(), 6);
}

macro_rules! key {
    () => {
        K
    };
}

type Page<V> = Result<Vec<V>, String>;

/// Names the service without a bound on its parameters.
trait CacheName {
    const SERVICE: &'static str = "Cache";
}

impl<T> CacheName for T {}

/// No method sends `K` or `V` alone.
#[rpc_trait(name = <(K, V, Unused)>::SERVICE)]
trait Cache<K: Eq + Hash, V: Clone + Sync + 'static, Unused> {
    async fn put(&self, entries: HashMap<K, V>, defaults: Cow<'static, [V]>) -> Page<V>;
    async fn remove(&self, keys: Vec<key!()>) -> rpcnet::Result<Option<Cow<'static, [V]>>>;
    #[cfg(test)]
    async fn first(&self) -> rpcnet::Result<Option<V>>;
}

impl<K: Eq + Hash + Send, V: Clone + Send + Sync + 'static, Unused> Cache<K, V, Unused> for Node {
    async fn put(&self, entries: HashMap<K, V>, _: Cow<'static, [V]>) -> Page<V> {
        Ok(entries.into_values().collect())
    }

    async fn remove(&self, _: Vec<K>) -> rpcnet::Result<Option<Cow<'static, [V]>>> {
        Ok(None)
    }

    async fn first(&self) -> rpcnet::Result<Option<V>> {
        Ok(None)
    }
}

/// Has bounds only on the parameters.
fn spawn_put<K, V, Unused>(key: K, value: V) -> tokio::task::JoinHandle<Vec<V>>
where
    K: Serialize + DeserializeOwned + Send + Eq + Hash + 'static,
    V: Serialize + DeserializeOwned + Send + Sync + Clone + 'static,
    Unused: Serialize + DeserializeOwned + Send + 'static,
{
    let channel = InProcessChannel::new(CacheServer::<_, K, V, Unused>::new(Node)).unwrap();
    let cache = CacheClient::<K, V, Unused, _>::new(channel);
    tokio::spawn(async move {
        assert!(cache.first().await.unwrap().is_none());
        assert!(cache.remove(Vec::new()).await.unwrap().is_none());
        cache.put([(key, value)].into(), Vec::new().into()).await.unwrap()
    })
}

#[tokio::test]
async fn bounds_on_the_parameters_are_enough_for_generic_code() {
    assert_eq!(spawn_put::<_, _, ()>(1_u8, 'a').await.unwrap(), ['a']);
}
