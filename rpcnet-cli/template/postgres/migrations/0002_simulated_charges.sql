-- The ledger of the simulated card provider. A real provider has its own.
CREATE TABLE simulated_charges (
    idempotency_key uuid PRIMARY KEY,
    charge uuid NOT NULL DEFAULT gen_random_uuid(),
    cents bigint NOT NULL
);

CREATE TABLE simulated_refunds (idempotency_key uuid PRIMARY KEY, charge uuid NOT NULL);
