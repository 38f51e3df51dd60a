-- Decides the outcome of a command, and records it in last_command; the triggers of schema.sql do the rest.
-- The parameters are the index, the time, the tenant, the entry's ID, the amount, and whether to delete the entry.
-- Do not end it with a semicolon and a newline: the driver would take it for a script, and parse it for each command.
UPDATE last_command
SET log_index = ?1, time = ?2, tenant = ?3, id = ?4, amount = ?5, is_delete = ?6, (outcome, balance) = (
    WITH stored AS (
        SELECT coalesce((SELECT balance FROM balances WHERE tenant = ?3), 0) AS old_balance,
               (SELECT amount FROM entries WHERE tenant = ?3 AND id = ?4) AS old_amount
    ), proposed AS (
        SELECT *, old_balance + iif(?6, -old_amount, ?5) AS new_balance FROM stored
    ), decided AS (
        SELECT *, CASE
            WHEN ?6 AND old_amount IS NULL THEN 'unknown-entry'
            WHEN NOT ?6 AND old_amount IS NOT NULL THEN 'duplicate-entry'
            WHEN typeof(new_balance) = 'real' THEN 'overflow' -- SQLite turns an integer that overflows into a float.
            WHEN new_balance < 0 THEN 'overdraft'
            ELSE 'accepted'
        END AS decision FROM proposed
    )
    SELECT decision, iif(decision = 'accepted', new_balance, old_balance) FROM decided
)
RETURNING outcome, balance
