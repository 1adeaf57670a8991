CREATE TABLE `oarlock_outbox` (
  `number` bigint(20) NOT NULL AUTO_INCREMENT,
  `id` varchar(255) NOT NULL DEFAULT uuid(),
  `topic` varchar(255) NOT NULL,
  `ordering_key` varchar(255) DEFAULT NULL,
  `headers` mediumtext NOT NULL DEFAULT '{}',
  `body` longblob NOT NULL,
  `at` timestamp(6) NOT NULL DEFAULT current_timestamp(6),
  `attempts` int(11) NOT NULL DEFAULT 0,
  `reason` text DEFAULT NULL,
  `aside` tinyint(1) NOT NULL DEFAULT 0,
  PRIMARY KEY (`number`)
) ENGINE=InnoDB AUTO_INCREMENT=9 DEFAULT CHARSET=utf8mb4 COLLATE=utf8mb4_bin;
INSERT INTO oarlock_outbox VALUES (-4611686018427387904, 'overtaker', 'orders', 'anna', '{}', X'70616964', '2027-01-04 11:17:09.853419', 0, 'sent, and kept for the journal', 1);
INSERT INTO oarlock_outbox VALUES (1, 'refused', 'orders', 'anna', '{}', X'70616964', '2027-01-04 11:17:08.241192', 2, 'it answers 422 Unprocessable Entity', 1);
INSERT INTO oarlock_outbox VALUES (2, 'refused-without-key', 'orders', NULL, '{}', X'70616964', '2027-01-04 11:17:08.246739', 2, 'it answers 422 Unprocessable Entity', 1);
INSERT INTO oarlock_outbox VALUES (4, 'not-now', 'orders', 'ben', '{}', X'70616964', '2027-01-04 11:17:08.265812', 0, 'it answers 503 Service Unavailable', 0);
INSERT INTO oarlock_outbox VALUES (5, 'behind-not-now', 'orders', 'ben', '{}', X'70616964', '2027-01-04 11:17:08.277678', 0, NULL, 0);
INSERT INTO oarlock_outbox VALUES (6, 'untried-1', 'orders', 'anna', '{}', X'70616964', '2027-01-04 11:17:10.385530', 0, NULL, 0);
INSERT INTO oarlock_outbox VALUES (7, 'untried-2', 'orders', 'anna', '{}', X'70616964', '2027-01-04 11:17:10.391074', 0, NULL, 0);
INSERT INTO oarlock_outbox VALUES (8, 'binary', 'orders', NULL, '{\"X-Shop\": \"east\"}', X'00ff270a', '2027-01-04 11:17:10.396282', 0, NULL, 0);
