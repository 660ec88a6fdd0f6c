//! Large calls that find a full worker.

use rpcnet::{ServerBuilder, prelude::*};
use rpcnet_cluster::LoadBalancing;
use tokio::{task::JoinSet, time::sleep};

use super::{ComputeCluster, ComputeHandler, HandlerBehavior, ms, worker_node};

fn one_slot(server: ServerBuilder) -> ServerBuilder {
    server.slots("jobs", 1, ["*"])
}

fn start_jobs(fixture: &ComputeCluster, count: usize, bytes: usize) -> JoinSet<bool> {
    let client = fixture.client().with(CallOptions::new().timeout(ms(120_000)));
    let clients = std::iter::repeat_n(client, count);
    clients.map(|client| async move { client.call("compute", vec![0; bytes]).await.is_ok() }).collect()
}

#[tokio::test(start_paused = true)]
async fn waiting_jobs_of_any_size_use_workers_that_join() {
    for bytes in [1_000, 20_000, 200_000] {
        let fixture = ComputeCluster::with_settings(1, LoadBalancing::Random, |node| node, one_slot).await;
        fixture.handlers[0].set_behavior(HandlerBehavior::Responds(ms(5_000)));
        let jobs = start_jobs(&fixture, 40, bytes);
        sleep(ms(2_000)).await;

        let (joined, mut nodes) = (ComputeHandler::new(HandlerBehavior::Responds(ms(5_000))), Vec::new());
        for label in ["x", "y", "z"] {
            nodes.push(worker_node(&fixture.cluster, label, &joined).serve(one_slot).start().await);
        }

        let failures = jobs.join_all().await.iter().filter(|is_ok| !**is_ok).count();
        assert_eq!(failures, 0, "{bytes} bytes");
        assert!(joined.completed_calls() >= 24, "{bytes} bytes: {}", joined.completed_calls());
    }
}

#[tokio::test(start_paused = true)]
async fn a_large_job_is_not_sent_again_to_save_a_short_wait() {
    let (sender, arrivals) = std::sync::mpsc::channel();
    let count = rpcnet::layer::AuthorizeLayer::new(move |_| {
        sender.send(()).unwrap();
        Ok(())
    });
    let serve = |server| one_slot(server).layer(count.clone());
    let fixture = ComputeCluster::with_settings(2, LoadBalancing::RoundRobin, |node| node, serve).await;
    fixture.handlers.iter().for_each(|handler| handler.set_behavior(HandlerBehavior::Responds(ms(1_000))));

    assert_eq!(start_jobs(&fixture, 6, 1 << 20).join_all().await, [true; 6]);
    assert_eq!(arrivals.try_iter().count(), 6);
}

#[tokio::test(start_paused = true)]
async fn a_large_job_keeps_its_place_in_its_last_wait() {
    let fixture = ComputeCluster::with_settings(1, LoadBalancing::Random, |node| node, one_slot).await;
    fixture.handlers[0].set_behavior(HandlerBehavior::Responds(ms(1_000)));
    let _earlier = start_jobs(&fixture, 7, 1);
    sleep(ms(100)).await;

    let client = fixture.client();
    let later = async {
        sleep(ms(500)).await;
        start_jobs(&fixture, 7, 1)
    };
    tokio::join!(client.call("compute", vec![0; 1 << 20]), later).0.unwrap();
}
