CREATE TABLE entries (
    tenant TEXT,
    id     TEXT,
    amount INTEGER NOT NULL,
    time   INTEGER NOT NULL, -- Unix time in milliseconds, on the primary
    PRIMARY KEY (tenant, id)
) STRICT, WITHOUT ROWID;

-- Invariant: a tenant's balance is the sum of its entries.
CREATE TABLE balances (
    tenant  TEXT PRIMARY KEY,
    balance INTEGER NOT NULL CHECK (balance >= 0)
) STRICT, WITHOUT ROWID;

CREATE TABLE progress (
    log_index INTEGER NOT NULL, -- of the last command
    syncs     INTEGER NOT NULL  -- It differs between replicas, so Checksum must not include it.
) STRICT;
INSERT INTO progress VALUES (0, 0);
