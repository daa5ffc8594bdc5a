CREATE TABLE totals (
    seconds INTEGER NOT NULL,
    site TEXT NOT NULL,
    start INTEGER NOT NULL,
    requests INTEGER NOT NULL,
    visitors INTEGER NOT NULL,
    status_2xx INTEGER NOT NULL,
    status_3xx INTEGER NOT NULL,
    status_4xx INTEGER NOT NULL,
    status_5xx INTEGER NOT NULL,
    failed INTEGER NOT NULL,
    cache_hits INTEGER NOT NULL,
    slow INTEGER NOT NULL,
    bytes_in INTEGER NOT NULL,
    bytes_out INTEGER NOT NULL,
    latency_us INTEGER NOT NULL,
    target_us INTEGER NOT NULL,
    PRIMARY KEY (seconds, start, site)
) WITHOUT ROWID;
CREATE INDEX totals_by_site ON totals (site, seconds, start);

CREATE TABLE requests (
    id INTEGER PRIMARY KEY,
    time_ms INTEGER NOT NULL,
    site TEXT NOT NULL,
    weight REAL NOT NULL,
    level INTEGER NOT NULL,
    failed INTEGER NOT NULL,
    client TEXT NOT NULL,
    network TEXT NOT NULL,
    country TEXT NOT NULL,
    method TEXT NOT NULL,
    host TEXT NOT NULL,
    path TEXT NOT NULL,
    referrer TEXT NOT NULL,
    user_agent TEXT NOT NULL,
    status INTEGER NOT NULL,
    reason TEXT NOT NULL,
    error TEXT NOT NULL,
    cache_hit INTEGER NOT NULL,
    pool TEXT NOT NULL,
    target TEXT NOT NULL,
    bytes_in INTEGER NOT NULL,
    bytes_out INTEGER NOT NULL,
    latency_us INTEGER NOT NULL,
    target_us INTEGER NOT NULL
);
CREATE INDEX requests_by_time ON requests (site, time_ms);
CREATE INDEX requests_by_level ON requests (site, failed, level, time_ms);

CREATE TABLE visitors (
    day INTEGER NOT NULL,
    hash INTEGER NOT NULL,
    PRIMARY KEY (day, hash)
) WITHOUT ROWID;

CREATE TABLE events (
    time TEXT NOT NULL,
    sequence INTEGER NOT NULL,
    pool TEXT,
    json TEXT NOT NULL,
    PRIMARY KEY (time, sequence)
);

CREATE TABLE problems (
    since TEXT NOT NULL,
    kind TEXT NOT NULL,
    subject TEXT NOT NULL,
    last_seen TEXT NOT NULL,
    json TEXT NOT NULL,
    PRIMARY KEY (since, kind, subject)
);
