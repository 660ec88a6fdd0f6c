//! Each command against a server that refuses it, is gone, or is not RpcNet.

use rpcnet::{Codec, Server, ServerBuilder};
use rpcnet_cluster::status::{MEMBERS_METHOD, Member, MemberPage, MemberState};
use uuid::Uuid;

use crate::{
    node::serve_bytes,
    test_cluster::{Output, TestCluster, rpcnet},
};

const COMMANDS: [&[&str]; 7] = [
    &["members"],
    &["services"],
    &["describe", "Orders/worker"],
    &["call", "Orders/worker"],
    &["bench", "Orders/worker", "--rate", "10"],
    &["top", "-n", "1"],
    &["why", "shop-1"],
];

/// Checks that all commands fail with an error that contains the texts. They run at once, because some wait for a timeout.
fn assert_all_fail(run: impl Fn(&[&str]) -> Output + Sync, texts: &[&str]) {
    std::thread::scope(|scope| {
        for command in COMMANDS {
            scope.spawn(|| assert_eq!(run(command).expect(2, texts).stdout, ""));
        }
    });
}

fn with_seeds<'a>(command: &[&'a str], seeds: &'a str) -> Vec<&'a str> {
    [command, &["--seeds", seeds]].concat()
}

/// Serves on a thread of its own, because the tests block theirs.
fn serve(server: ServerBuilder) -> String {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let server = runtime.block_on(server.bind("127.0.0.1:0")).unwrap();
    let address = server.local_addr().to_string();

    std::thread::spawn(move || runtime.block_on(server.serve()));
    address
}

fn serve_members(members: Vec<Member>, is_last: bool) -> String {
    let page = Codec::Json
        .encode(&MemberPage { node: members[0].id, cluster: None, is_joined: true, members, is_last })
        .unwrap();
    serve(Server::builder().register(MEMBERS_METHOD, move |_| std::future::ready(Ok(page.clone()))))
}

fn member(number: u16, state: MemberState, is_cut_off: bool) -> Member {
    Member {
        id: Uuid::from_u128(number.into()),
        label: format!("shop-{number}"),
        addr: ([127, 0, 0, 1], number).into(),
        rpc_addr: None,
        capacity: None,
        tags: [("rpcnet.services", "Orders,Stock"), ("rpcnet.version", "0.3.0")]
            .map(|(key, value)| (key.into(), value.into()))
            .into(),
        generation: 1,
        degraded: false,
        state,
        is_cut_off,
    }
}

#[test]
fn without_an_address_or_with_a_missing_security_file() {
    assert_all_fail(|command| Output::of(&mut rpcnet(command)), &["--seeds", "RPCNET_RPC_SEEDS"]);
    assert_all_fail(
        |command| Output::of(rpcnet(command).env("RPCNET_SECURITY", "missing.toml")),
        &["missing.toml"],
    );
}

#[test]
fn a_server_that_is_gone() {
    let cluster = TestCluster::new();
    // The socket keeps the port from other tests, but does not listen.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = socket.local_addr().unwrap().to_string();

    assert_all_fail(|command| cluster.run(&with_seeds(command, &address)), &[&address, "refused"]);
    cluster.run(&["why", &address]).expect(1, &["accepts no connections"]);
}

#[test]
fn a_server_that_is_not_rpcnet() {
    let cluster = TestCluster::new();

    let http = serve_bytes(b"HTTP/1.1 400 Bad Request\r\n\r\n\x1b[2J").to_string();
    assert_all_fail(|command| cluster.run(&with_seeds(command, &http)), &[&http, "does not speak TLS"]);
    assert_all_fail(
        |command| Output::of(&mut rpcnet(&with_seeds(command, &http))),
        &["does not speak the RpcNet protocol"],
    );

    let silent = serve_bytes(b"").to_string();
    assert_all_fail(|command| cluster.run(&with_seeds(command, &silent)), &[&silent, "no response within"]);
}

#[test]
fn a_server_that_refuses_the_credentials() {
    let mut cluster = TestCluster::new();
    let worker = cluster.start("shop-1", "denies all");
    let other_cluster = TestCluster::new();

    assert_all_fail(
        |command| cluster.run(&with_seeds(command, &worker.rpc)),
        &["spiffe://prod/clients/client may not call"],
    );
    cluster.run(&["top", "-n", "1"]).expect(2, &["may not call rpcnet/status"]);

    for address in [&worker.rpc, &worker.gossip] {
        assert_all_fail(
            |command| other_cluster.run(&with_seeds(command, address)),
            &["those of its cluster"],
        );
        assert_all_fail(
            |command| Output::of(&mut rpcnet(&with_seeds(command, address))),
            &["pass --security FILE"],
        );
    }
    cluster.run(&["members", "--cluster", "other"]).expect(2, &["--cluster"]);
}

#[test]
fn a_list_of_members_that_is_invalid_or_does_not_end() {
    let invalid =
        serve(Server::builder().register(MEMBERS_METHOD, |_| async { Ok("[".repeat(100_000).into()) }));
    Output::of(&mut rpcnet(&["members", &invalid])).expect(2, &["invalid response"]);

    let endless = serve_members(vec![member(1, MemberState::Alive, false)], false);
    Output::of(&mut rpcnet(&["members", &endless])).expect(2, &["does not end"]);
}

#[test]
fn members_shows_a_partition_as_groups() {
    let members = vec![
        member(1, MemberState::Alive, false),
        member(2, MemberState::Failed, true),
        member(3, MemberState::Alive, false),
    ];
    let output = Output::of(&mut rpcnet(&["members", &serve_members(members, true)]));

    let expected = "\
The network is partitioned.

The side of shop-1: 2 nodes
  NAME    STATE  GOSSIP       RPC  SERVICES      VERSION  TAGS
  shop-1  alive  127.0.0.1:1  -    Orders,Stock  0.3.0    -
  shop-3  alive  127.0.0.1:3  -    Orders,Stock  0.3.0    -

The other side: 1 node
  NAME    STATE   GOSSIP       RPC  SERVICES      VERSION  TAGS
  shop-2  failed  127.0.0.1:2  -    Orders,Stock  0.3.0    -

2 alive, 1 failed, as seen by shop-1
";
    assert_eq!(output.stdout, expected);
}
