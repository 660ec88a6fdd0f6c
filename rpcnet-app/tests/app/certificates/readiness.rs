//! A worker whose own certificate is revoked.

use super::*;

/// Returns a running worker with the certificate of `process`, and the handle that reloads its files.
async fn start_worker(site: &Site, process: u8) -> (RunningApp, Security) {
    let file = site.security_file(process, "");
    let builder = app(&[("RPCNET_SECURITY", file.to_str().unwrap())]);
    let security = builder.security().unwrap().clone();

    let worker = builder.bind().await.unwrap().service(LedgerServer::new(()));
    (RunningApp::start(worker).await, security)
}

async fn wait_for_readyz(site: &Site, worker: &RunningApp, status: &str) {
    site.issue(2, &site.authority);
    wait_until(async || site.get(2, &worker.http, "/readyz").await.unwrap()[9..].starts_with(status)).await;
}

#[tokio::test]
async fn a_worker_is_not_ready_while_its_certificate_is_revoked() {
    let (site, warnings) = (Site::new(), Warnings::capture());
    let (worker, security) = start_worker(&site, 41).await;
    wait_for_readyz(&site, &worker, "200").await;

    site.set_lists(&[site.authority.list(41)]);
    security.reload().unwrap();
    wait_for_readyz(&site, &worker, "503").await;
    assert_contains(warnings.text(), &["the certificate of this process is revoked", "spiffe://site/41"]);

    fs::rename(site.issue(42, &site.authority), site.folder.path().join("41")).unwrap();
    security.reload().unwrap();
    wait_for_readyz(&site, &worker, "200").await;
}

/// All replicas can share the certificate, so that no worker is ready. A restart of them must not make it worse.
#[tokio::test]
async fn a_revoked_worker_starts_serves_clients_without_the_list_and_recovers_when_the_list_is_removed() {
    let site = Site::new();
    let fixed_roots = rpcnet::transport::tls::Pem::from_bytes(site.authority.root());
    let caller = site.settings(&site.issue(2, &site.authority)).roots(fixed_roots).build().unwrap();
    site.set_lists(&[site.authority.list(43)]);
    let (worker, security) = start_worker(&site, 43).await;

    assert_contains(site.get(2, &worker.http, "/readyz").await.unwrap(), &[" 503 "]);
    assert_contains(site.get(2, &worker.http, "/livez").await.unwrap(), &[" 200 "]);
    let workers = rpcnet_cluster::WorkerRegistry::static_list([&worker.rpc]).transport(caller).build();
    LedgerClient::new(patient(&rpcnet_cluster::ResilientClient::new(workers))).write(0).await.unwrap();

    site.set_lists(&[]);
    security.reload().unwrap();
    wait_for_readyz(&site, &worker, "200").await;
}
