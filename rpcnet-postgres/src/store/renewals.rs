//! Renews the claims of all running requests in batches. One round trip per claim would not keep up with hundreds of them.

use std::time::Duration;

use rpcnet::store::{RecordId, StoreError};
use sqlx::Row;
use tokio::sync::{mpsc, oneshot};

use super::database::Database;
use crate::{
    error::DatabaseError,
    sql::{array, interval, uuids},
};

/// PostgreSQL renews so many claims in some tens of milliseconds.
const BATCH_MAX: usize = 1_000;

/// The queue of a task that ends when this is dropped. Each running request has at most one entry.
pub(super) struct Renewals(mpsc::UnboundedSender<Renewal>);

struct Renewal {
    record: RecordId,
    fence: u64,
    result: oneshot::Sender<Result<(), StoreError>>,
}

impl Renewals {
    pub(super) fn start(database: Database, lease: Duration) -> Self {
        let (sender, mut queue) = mpsc::unbounded_channel::<Renewal>();

        tokio::spawn(async move {
            let mut batch = Vec::new();
            while queue.recv_many(&mut batch, BATCH_MAX).await > 0 {
                let renewed = renew_batch(&database, &batch, lease).await.map_err(StoreError::from);

                for (index, renewal) in batch.drain(..).enumerate() {
                    let result = match &renewed {
                        Ok(renewed) if renewed.get(index) == Some(&true) => Ok(()),
                        Ok(_) => Err(StoreError::Fenced),
                        Err(error) => Err(error.clone()),
                    };
                    // Sending fails if the request has ended.
                    let _ = renewal.result.send(result);
                }
            }
        });
        Self(sender)
    }

    pub(super) async fn renew(&self, record: RecordId, fence: u64) -> Result<(), StoreError> {
        let (result, renewed) = oneshot::channel();

        // If the task has ended with its runtime, the sender of the result is dropped.
        let _ = self.0.send(Renewal { record, fence, result });
        renewed.await.unwrap_or_else(|_| Err(DatabaseError::NoConnection.into()))
    }
}

/// Returns for each claim whether it is still held.
async fn renew_batch(
    database: &Database,
    batch: &[Renewal],
    lease: Duration,
) -> Result<Vec<bool>, DatabaseError> {
    let ids = uuids(batch.iter().map(|renewal| renewal.record.to_bits()));
    let fences = array(batch.iter().map(|renewal| renewal.fence), "bigint");

    // The renewal of a record that its handler has committed can be locked, which would fail the whole batch.
    let schema = &database.schema;
    let has_ended = format!(
        "(SELECT r.state <> 'running' FROM {schema}.records r WHERE r.id = batch.id AND r.fence = batch.fence)"
    );
    let query = format!(
        "SELECT array_agg(CASE WHEN {has_ended} THEN true ELSE {schema}.renew(id, fence, {}) END ORDER BY number) \
         FROM unnest({ids}, {fences}) WITH ORDINALITY AS batch (id, fence, number)",
        interval(lease),
    );

    // A renewal starts after a third of the lease. If its connection is silent, two more attempts fit into the rest.
    let timeout = database.timeout.min(lease / 4);
    Ok(database.connections.run_reserved(&query, timeout).await?.try_get(0)?)
}
