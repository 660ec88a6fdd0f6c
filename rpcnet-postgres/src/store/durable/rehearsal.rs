//! Runs a request through the functions of the schema at the start, so that a worker that is ready can use them.

use rpcnet::{
    prelude::Uuid,
    store::RecordId,
    workspace::{DurableRequest, StepRow},
};

use super::{claims, writes};
use crate::{
    error::DatabaseError,
    sql::{text, uuid},
    store::records::Records,
};

/// Its transaction leaves no row, and does not wait for a standby.
pub(super) async fn run(records: &Records) -> Result<(), DatabaseError> {
    let (schema, request_id) = (&records.database.schema, Uuid::new_v4());
    let request = DurableRequest {
        // No other request has this cluster, so the search claims none.
        cluster: request_id.to_string(),
        method: String::new(),
        method_id: 0,
        request_id,
        owner: None,
        identity: None,
        trace: None,
        arguments: "{}".to_owned(),
        http_key: None,
        has_undo: false,
    };

    let open =
        writes::open_call(records, RecordId::from_bits(request_id.as_u128()), [0; 2], &request, None, None);
    let steps = writes::steps_sql(schema, &[StepRow::new(0, "step".to_owned(), request_id)]);
    let search = claims::select_claimed(&format!(
        "{schema}.claim_due({}, 0, 0, 1, '{{-infinity,-infinity}}', {}) c",
        text(&request.cluster),
        claims::claim_arguments(records, "now()"),
    ));
    let id = uuid(request_id.as_u128());

    let statements = format!(
        "SET LOCAL synchronous_commit = off; SELECT {schema}.{open}; \
         SELECT {schema}.leave_open(id, fence, {steps}, '-1 s', 1, 0, 0, NULL, NULL, NULL) FROM {schema}.records WHERE id = {id}; \
         {search}; SELECT {schema}.cancel_request({id}, NULL, true); \
         SELECT {schema}.respond(id, fence, {steps}, NULL) FROM {schema}.records WHERE id = {id}; \
         DELETE FROM {schema}.steps WHERE request = {id}; DELETE FROM {schema}.requests WHERE id = {id}; \
         DELETE FROM {schema}.records WHERE id = {id}"
    );
    records.database.run(&statements).await.map(drop)
}
