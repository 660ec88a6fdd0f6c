//! Streams whose server returns with other certificates.

use rpcnet::{
    AnyChannel, Channel, Reason,
    transport::{
        memory::MemoryNetwork,
        tls::{Tls, development::CertificateAuthority},
    },
};
use rpcnet_cluster::WorkerRegistry;

use super::*;

const SERVER: [u8; 4] = [10, 0, 0, 1];
const ADDRESS: &str = "10.0.0.1:7000";

fn tls(network: &MemoryNetwork, ip: [u8; 4], [issuer, trusted]: [&CertificateAuthority; 2]) -> Tls {
    let own = issuer.issue(["10.0.0.1"]).unwrap();
    let tls = Tls::builder().underlying_transport(network.host(ip)).allow_development_anywhere();
    tls.certificate(own.chain, own.key).roots(trusted.roots()).build().unwrap()
}

async fn restart(network: &MemoryNetwork, authorities: [&CertificateAuthority; 2]) {
    network.kill(SERVER.into());
    let server = Server::builder().service(FeedServer::new(FeedHandler::default()));
    tokio::spawn(server.transport(tls(network, SERVER, authorities)).bind(ADDRESS).await.unwrap().serve());
}

#[tokio::test(start_paused = true)]
async fn a_stream_outlasts_a_short_rejection_of_either_certificate_and_reports_a_lasting_one() {
    let [own, other] = [(); 2].map(|()| CertificateAuthority::new().unwrap());

    for wrong in [[&other, &own], [&own, &other]] {
        for is_cluster in [false, true] {
            let network = MemoryNetwork::new(1);
            restart(&network, [&own, &own]).await;

            let transport = tls(&network, [10, 0, 0, 2], [&own, &own]);
            let client = if is_cluster {
                let registry = WorkerRegistry::static_list([ADDRESS]).transport(transport).build();
                AnyChannel::new(ResilientClient::new(registry))
            } else {
                AnyChannel::new(Channel::builder(ADDRESS).transport(transport).connect_lazy())
            };
            let mut events = FeedClient::new(client).follow(Plan::ENDLESS, None).await.unwrap();

            let roll_back = async {
                restart(&network, wrong).await;
                sleep(Duration::from_secs(15)).await;
                restart(&network, [&own, &own]).await;
            };
            tokio::join!(roll_back, read_ids(&mut events, 0..10));

            restart(&network, wrong).await;
            let status = tokio::time::timeout(2 * GRACE, read_error(events)).await.expect("the stream waits");
            assert_eq!(status.reason(), Reason::StreamAborted);
            assert!(status.message().contains("certificate"), "{status}");
        }
    }
}
