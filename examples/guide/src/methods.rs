//! The allowed forms of methods and traits.

use std::{collections::BTreeMap, sync::Mutex};

use rpcnet::Service;
use rpcnet_app::prelude::*;

// ANCHOR: forms
/// A supertrait. Only the server has it: clients cannot call its methods.
trait Clock {
    fn current_minute(&self) -> u32;
}

#[rpc_trait]
trait Timetable: Clock {
    /// The usual form.
    #[rpc(read)]
    async fn next_departure(&self, line: String) -> rpcnet::Result<u32>;

    /// The same without `async`. The implementation can still be an `async fn`.
    #[rpc(read)]
    fn last_departure(&self, line: String) -> impl Future<Output = rpcnet::Result<u32>>;

    /// A default body. It runs in the server, and an implementation can replace it.
    #[rpc(read)]
    async fn minutes_to_wait(&self, line: String) -> rpcnet::Result<u32> {
        Ok(self.next_departure(line).await? - self.current_minute())
    }

    /// Exists only in some builds of the client and the server.
    #[cfg(debug_assertions)]
    #[rpc(read)]
    async fn server_minute(&self) -> rpcnet::Result<u32>;
}
// ANCHOR_END: forms

struct TimetableService;

impl Clock for TimetableService {
    fn current_minute(&self) -> u32 {
        7
    }
}

impl Timetable for TimetableService {
    async fn next_departure(&self, _line: String) -> rpcnet::Result<u32> {
        Ok(10)
    }

    async fn last_departure(&self, _line: String) -> rpcnet::Result<u32> {
        Ok(59)
    }

    #[cfg(debug_assertions)]
    async fn server_minute(&self) -> rpcnet::Result<u32> {
        Ok(self.current_minute())
    }
}

#[tokio::test]
async fn every_form_can_be_called() -> rpcnet::Result<()> {
    let timetable = TimetableClient::in_process(TimetableService);
    assert_eq!(timetable.next_departure("12".into()).await?, 10);
    assert_eq!(timetable.last_departure("12".into()).await?, 59);
    assert_eq!(timetable.minutes_to_wait("12".into()).await?, 3);
    #[cfg(debug_assertions)]
    assert_eq!(timetable.server_minute().await?, 7);
    Ok(())
}

// ANCHOR: generic
trait StoreName<V> {
    const SERVICE: &'static str;
}

#[rpc_trait(name = <K as StoreName<V>>::SERVICE)]
trait Store<K: StoreName<V>, V = String> {
    async fn put(&self, key: K, value: V) -> rpcnet::Result<Option<V>>;
}

impl StoreName<String> for u64 {
    const SERVICE: &'static str = "Titles";
}
// ANCHOR_END: generic

#[derive(Default)]
struct StoreService {
    values: Mutex<BTreeMap<u64, String>>,
}

impl Store<u64> for StoreService {
    async fn put(&self, key: u64, value: String) -> rpcnet::Result<Option<String>> {
        Ok(self.values.lock().unwrap().insert(key, value))
    }
}

#[tokio::test]
async fn a_trait_can_be_generic() -> rpcnet::Result<()> {
    let store: StoreClient<u64, String, _> = StoreClient::in_process(StoreService::default());
    assert_eq!(store.put(7, "first".into()).await?, None);
    assert_eq!(store.put(7, "second".into()).await?, Some("first".into()));
    Ok(())
}

// ANCHOR: named
trait Entity {
    const SERVICE: &'static str;
}

#[rpc_trait(name = T::SERVICE)]
trait Repo<T: Entity> {
    async fn delete(&self, id: u64) -> rpcnet::Result<()>;
}

struct User;

impl Entity for User {
    const SERVICE: &'static str = "Users";
}
// ANCHOR_END: named

#[test]
fn the_name_can_depend_on_a_type() {
    assert!(rpcnet::schema::Schema::of::<RepoClient<User>>().services.contains_key("Users"));
}

mod platform {
    /// An internal crate that re-exports `rpcnet` under another name.
    pub(crate) use ::rpcnet as rpc;
}

#[platform::rpc::rpc_trait(crate = crate::methods::platform::rpc, name = "greeter.v2")]
trait Greeter {
    #[rpc(read)]
    async fn greet(&self, name: String) -> platform::rpc::Result<String>;
}

struct GreeterService;

impl Greeter for GreeterService {
    async fn greet(&self, name: String) -> rpcnet::Result<String> {
        Ok(format!("hello, {name}"))
    }
}

#[tokio::test]
async fn name_sets_the_name_of_the_service() -> rpcnet::Result<()> {
    assert_eq!(GreeterServer::new(GreeterService).descriptor().methods[0].path, "greeter.v2/greet");
    assert_eq!(GreeterClient::in_process(GreeterService).greet("Ann".into()).await?, "hello, Ann");
    Ok(())
}
