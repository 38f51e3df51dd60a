CREATE TABLE IF NOT EXISTS entries (
    tenant TEXT,
    id     TEXT,
    amount INTEGER NOT NULL,
    time   INTEGER NOT NULL, -- Unix time in milliseconds, on the primary
    PRIMARY KEY (tenant, id)
) STRICT, WITHOUT ROWID;

-- Invariant: a tenant's balance is the sum of its entries, and is not negative.
CREATE TABLE IF NOT EXISTS balances (
    tenant  TEXT PRIMARY KEY,
    balance INTEGER NOT NULL
) STRICT, WITHOUT ROWID;

-- This table has one row: the last command, its index in the log, and its outcome. apply.sql overwrites the row, and
-- the triggers below execute an accepted command. The index and the effect therefore change in one statement.
-- PRAGMA user_version cannot hold the index, because it has only 32 bits.
CREATE TABLE IF NOT EXISTS last_command (
    log_index INTEGER NOT NULL,
    time      INTEGER,
    tenant    TEXT,
    id        TEXT,
    amount    INTEGER,
    is_delete INTEGER,
    outcome   TEXT,
    balance   INTEGER -- the tenant's balance after the command
) STRICT;
INSERT INTO last_command (log_index) SELECT 0 WHERE NOT EXISTS (SELECT * FROM last_command);

CREATE TRIGGER IF NOT EXISTS add_entry AFTER UPDATE ON last_command
WHEN new.outcome = 'accepted' AND NOT new.is_delete BEGIN
    INSERT INTO entries VALUES (new.tenant, new.id, new.amount, new.time);
    REPLACE INTO balances VALUES (new.tenant, new.balance);
END;

CREATE TRIGGER IF NOT EXISTS delete_entry AFTER UPDATE ON last_command
WHEN new.outcome = 'accepted' AND new.is_delete BEGIN
    DELETE FROM entries WHERE tenant = new.tenant AND id = new.id;
    REPLACE INTO balances VALUES (new.tenant, new.balance);
END;
