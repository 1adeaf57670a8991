BEGIN TRANSACTION;
CREATE TABLE oarlock_outbox (
    number integer PRIMARY KEY AUTOINCREMENT,
    id text NOT NULL DEFAULT (lower(hex(randomblob(16)))),
    topic text NOT NULL,
    ordering_key text,
    headers text NOT NULL DEFAULT '{}',
    body blob NOT NULL,
    at text NOT NULL DEFAULT (strftime('%Y-%m-%dT%H:%M:%fZ')),
    attempts integer NOT NULL DEFAULT 0,
    reason text,
    aside integer NOT NULL DEFAULT 0
);
INSERT INTO "oarlock_outbox" VALUES(-4611686018427387904,'overtaker','orders','anna','{}',X'70616964','2027-01-04T11:14:50.091Z',0,'sent, and kept for the journal',1);
INSERT INTO "oarlock_outbox" VALUES(1,'refused','orders','anna','{}',X'70616964','2027-01-04T11:14:48.663Z',2,'it answers 422 Unprocessable Entity',1);
INSERT INTO "oarlock_outbox" VALUES(2,'refused-without-key','orders',NULL,'{}',X'70616964','2027-01-04T11:14:48.665Z',2,'it answers 422 Unprocessable Entity',1);
INSERT INTO "oarlock_outbox" VALUES(4,'not-now','orders','ben','{}',X'70616964','2027-01-04T11:14:48.675Z',0,'it answers 503 Service Unavailable',0);
INSERT INTO "oarlock_outbox" VALUES(5,'behind-not-now','orders','ben','{}',X'70616964','2027-01-04T11:14:48.679Z',0,NULL,0);
INSERT INTO "oarlock_outbox" VALUES(6,'untried-1','orders','anna','{}',X'70616964','2027-01-04T11:14:50.461Z',0,NULL,0);
INSERT INTO "oarlock_outbox" VALUES(7,'untried-2','orders','anna','{}',X'70616964','2027-01-04T11:14:50.475Z',0,NULL,0);
INSERT INTO "oarlock_outbox" VALUES(8,'binary','orders',NULL,'{"X-Shop": "east"}',X'00FF270A','2027-01-04T11:14:50.481Z',0,NULL,0);
DELETE FROM "sqlite_sequence";
INSERT INTO "sqlite_sequence" VALUES('oarlock_outbox',8);
COMMIT;
