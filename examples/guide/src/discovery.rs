//! The example code of the chapters on discovery and failure detection.

use std::time::Duration;

use rpcnet::transport::memory::MemoryNetwork;
use rpcnet_app::prelude::*;
use rpcnet_cluster::ClusterEvent;

use crate::apps;

#[expect(dead_code, reason = "it reads the environment, which a test cannot set")]
async fn print_nodes() -> rpcnet::Result<()> {
    // ANCHOR: join
    let app = App::from_env()?.bind().await?;
    app.node().joined().await; // waits for the first other member

    for node in app.node().visible_nodes() {
        println!("{} serves calls at {:?}", node.label, node.rpc_addr);
    }
    // ANCHOR_END: join
    Ok(())
}

#[expect(dead_code, reason = "it reads the environment, which a test cannot set")]
async fn keep_the_node_id() -> rpcnet::Result<App> {
    // ANCHOR: state
    let settings = App::from_env()?.with_node(|node| node.state_file("/var/lib/orders/node"));
    let app = settings.bind().await?;
    // ANCHOR_END: state
    Ok(app)
}

// ANCHOR: events
fn with_failure_alerts(app: App, alert: impl Fn(String) + Send + 'static) -> App {
    let mut events = app.node().subscribe();
    app.task(async move {
        while let Some(event) = events.recv().await {
            match event {
                ClusterEvent::NodeSuspected { node, .. } => alert(format!("{} is silent", node.label)),
                ClusterEvent::NodeFailed(node) => alert(format!("{} has failed", node.label)),
                ClusterEvent::NodeRecovered(node) => alert(format!("{} is back", node.label)),
                _ => {}
            }
        }
    })
}
// ANCHOR_END: events

async fn print_members(app: &App) {
    // ANCHOR: table
    for member in app.node().members().await {
        println!("{} is {:?}, suspicion {:.1}", member.node.label, member.state, member.phi);
    }
    // ANCHOR_END: table
}

#[expect(dead_code, reason = "it reads the environment, which a test cannot set")]
async fn tolerate_pauses() -> rpcnet::Result<App> {
    // ANCHOR: pause
    let app = App::from_env()?
        .with_node(|node| node.with_config(|config| config.acceptable_pause(Duration::from_secs(5))))
        .bind()
        .await?;
    // ANCHOR_END: pause
    Ok(app)
}

#[tokio::test(start_paused = true)]
async fn a_silent_node_is_suspected_fails_and_recovers() -> rpcnet::Result<()> {
    let (network, (sender, alerts)) = (MemoryNetwork::new(1), std::sync::mpsc::channel());
    let app = apps::settings(&network, 1).join().await?;
    print_members(&app).await;

    apps::spawn(with_failure_alerts(app, move |alert| sender.send(alert).expect("the test runs")));
    for host in [2, 3] {
        apps::spawn(apps::settings(&network, host).join().await?);
    }
    apps::settle().await;

    network.partition(&[1, 2].map(apps::ip), &[apps::ip(3)]);
    tokio::time::sleep(Duration::from_secs(20)).await;
    network.heal();
    apps::settle().await;

    // After the partition, the third node can also spread its own suspicions.
    let alerts = Vec::from_iter(alerts.try_iter().filter(|alert| alert.starts_with("node-3")).take(3));
    assert_eq!(alerts, ["node-3 is silent", "node-3 has failed", "node-3 is back"]);
    Ok(())
}
