-- One row per order id. An order is open until it has a charge or an error.
CREATE TABLE orders (
    id uuid PRIMARY KEY,
    -- The token of the only request that may charge this order.
    claimed_by uuid NOT NULL,
    item text NOT NULL,
    charge uuid,
    cents bigint,
    -- An `OrderError` as JSON.
    error text,
    placed_at timestamptz NOT NULL DEFAULT now()
);
