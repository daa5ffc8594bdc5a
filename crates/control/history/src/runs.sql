CREATE TABLE IF NOT EXISTS failure_runs (
    pool TEXT NOT NULL,
    first_ms INTEGER NOT NULL,
    last_ms INTEGER NOT NULL,
    success_ms INTEGER,
    failures INTEGER NOT NULL,
    site TEXT NOT NULL,
    reason TEXT NOT NULL,
    PRIMARY KEY (pool, first_ms)
);
