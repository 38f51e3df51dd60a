-- An entry can have a parent, such as the sale that a fee belongs to. The parent cannot be deleted before it.
CREATE TABLE parents (
    tenant TEXT,
    id     TEXT,
    parent TEXT NOT NULL,
    PRIMARY KEY (tenant, id),
    FOREIGN KEY (tenant, id) REFERENCES entries ON DELETE CASCADE,
    FOREIGN KEY (tenant, parent) REFERENCES entries DEFERRABLE INITIALLY DEFERRED
) STRICT, WITHOUT ROWID;
CREATE INDEX children ON parents (tenant, parent);
