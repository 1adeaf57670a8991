SET statement_timeout = 0;
SET lock_timeout = 0;
SET idle_in_transaction_session_timeout = 0;
SET client_encoding = 'UTF8';
SET standard_conforming_strings = on;
SELECT pg_catalog.set_config('search_path', '', false);
SET check_function_bodies = false;
SET xmloption = content;
SET client_min_messages = warning;
SET row_security = off;
SET default_tablespace = '';
SET default_table_access_method = heap;
CREATE TABLE public.oarlock_outbox (
    number bigint NOT NULL,
    id character varying(255) DEFAULT (gen_random_uuid())::text NOT NULL,
    topic character varying(255) NOT NULL,
    ordering_key character varying(255),
    headers text DEFAULT '{}'::text NOT NULL,
    body bytea NOT NULL,
    at timestamp with time zone DEFAULT now() NOT NULL,
    attempts integer DEFAULT 0 NOT NULL,
    reason text,
    aside boolean DEFAULT false NOT NULL
)
WITH (autovacuum_vacuum_scale_factor='0', autovacuum_vacuum_threshold='1000');
CREATE SEQUENCE public.oarlock_outbox_number_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1;
ALTER SEQUENCE public.oarlock_outbox_number_seq OWNED BY public.oarlock_outbox.number;
ALTER TABLE ONLY public.oarlock_outbox ALTER COLUMN number SET DEFAULT nextval('public.oarlock_outbox_number_seq'::regclass);
INSERT INTO public.oarlock_outbox VALUES (5, 'behind-not-now', 'orders', 'ben', '{}', '\x70616964', '2027-01-04 11:14:54.362872+00', 0, NULL, false);
INSERT INTO public.oarlock_outbox VALUES (1, 'refused', 'orders', 'anna', '{}', '\x70616964', '2027-01-04 11:14:54.283355+00', 2, 'it answers 422 Unprocessable Entity', true);
INSERT INTO public.oarlock_outbox VALUES (2, 'refused-without-key', 'orders', NULL, '{}', '\x70616964', '2027-01-04 11:14:54.313708+00', 2, 'it answers 422 Unprocessable Entity', true);
INSERT INTO public.oarlock_outbox VALUES (4, 'not-now', 'orders', 'ben', '{}', '\x70616964', '2027-01-04 11:14:54.3501+00', 0, 'it answers 503 Service Unavailable', false);
INSERT INTO public.oarlock_outbox VALUES (-4611686018427387904, 'overtaker', 'orders', 'anna', '{}', '\x70616964', '2027-01-04 11:14:55.578202+00', 0, 'sent, and kept for the journal', true);
INSERT INTO public.oarlock_outbox VALUES (6, 'untried-1', 'orders', 'anna', '{}', '\x70616964', '2027-01-04 11:14:56.291615+00', 0, NULL, false);
INSERT INTO public.oarlock_outbox VALUES (7, 'untried-2', 'orders', 'anna', '{}', '\x70616964', '2027-01-04 11:14:56.335342+00', 0, NULL, false);
INSERT INTO public.oarlock_outbox VALUES (8, 'binary', 'orders', NULL, '{"X-Shop": "east"}', '\x00ff270a', '2027-01-04 11:14:56.367464+00', 0, NULL, false);
SELECT pg_catalog.setval('public.oarlock_outbox_number_seq', 8, true);
ALTER TABLE ONLY public.oarlock_outbox
    ADD CONSTRAINT oarlock_outbox_pkey PRIMARY KEY (number);
