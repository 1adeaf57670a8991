//! Tests of TLS to PostgreSQL, with certificates that the tests create.

use crate::postgres::{PostgresTestDatabase, SETTINGS};
use crate::test_database::{TestDatabase, prepare};
use oarlock_atomic::postgres::{Postgres, PostgresConnector};
use oarlock_atomic::{Decision, Finished, Resource};
use oarlock_test_databases::{Server, postgres};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use std::path::Path;

type Authority = CertifiedIssuer<'static, KeyPair>;

fn authority() -> Authority {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

/// Issues a certificate. Returns certificate and key in PEM.
fn issue(authority: &Authority, names: &[&str], common_name: &str) -> (String, String) {
    let names: Vec<String> = names.iter().map(ToString::to_string).collect();
    let mut params = CertificateParams::new(names).unwrap();
    params.distinguished_name.push(DnType::CommonName, common_name);
    let key = KeyPair::generate().unwrap();
    (params.signed_by(&key, authority).unwrap().pem(), key.serialize_pem())
}

fn serve_with(server: &mut Server, (certificate, key): &(String, String), authority: &Authority) {
    for (setting, content) in
        [("ssl_cert_file", certificate), ("ssl_key_file", key), ("ssl_ca_file", &authority.pem())]
    {
        let path = server.write(setting, content);
        server.set(setting, &path.display().to_string());
    }
    server.set("ssl", "on");
    tokio::task::block_in_place(|| server.restart());
}

/// Returns whether a connection uses TLS, or the reason why there is no connection.
async fn is_secure(url: &str) -> Result<bool, String> {
    let connector = PostgresConnector::new(url).map_err(|error| error.to_string())?;
    let (client, connection) = connector.connect().await.map_err(|error| error.to_string())?;
    tokio::spawn(connection);
    let row = client.query_one("SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()", &[]).await;
    Ok(row.unwrap().get(0))
}

fn file(directory: &Path, name: &str, content: &str) -> String {
    let path = directory.join(name);
    std::fs::write(&path, content).unwrap();
    path.display().to_string()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn sslmode_means_what_it_means_to_libpq() {
    let Some(mut server) = tokio::task::block_in_place(|| postgres(&SETTINGS)) else { return };
    let plain = server.url();
    assert_eq!(is_secure(&plain).await, Ok(false), "the server offers none");
    let refused = is_secure(&format!("{plain}?sslmode=require")).await.unwrap_err();
    assert!(refused.contains("does not support TLS"), "{refused}");

    let (ours, foreign) = (authority(), authority());
    let host = server.address().ip().to_string();
    serve_with(&mut server, &issue(&ours, &[&host], "db"), &ours);
    let directory = tempfile::tempdir().unwrap();
    let trusted = file(directory.path(), "ours.crt", &ours.pem());
    let other = file(directory.path(), "foreign.crt", &foreign.pem());
    for (options, expected) in [
        (String::new(), true),
        ("sslmode=disable".to_owned(), false),
        ("sslmode=allow".to_owned(), false),
        ("sslmode=require".to_owned(), true),
        (format!("sslmode=verify-ca&sslrootcert={trusted}"), true),
        (format!("sslmode=verify-full&sslrootcert={trusted}"), true),
        // The CA file does not match the server's certificate. A client that only prefers TLS then connects without it.
        (format!("sslmode=prefer&sslrootcert={other}"), false),
    ] {
        assert_eq!(is_secure(&format!("{plain}?{options}")).await, Ok(expected), "{options}");
    }
    for options in [
        format!("sslmode=require&sslrootcert={other}"),
        format!("sslmode=verify-ca&sslrootcert={other}"),
        format!("sslmode=verify-full&sslrootcert={other}"),
        "sslrootcert=system".to_owned(),
    ] {
        let refused = is_secure(&format!("{plain}?{options}")).await.unwrap_err();
        assert!(refused.contains("authority"), "{options}: {refused}");
    }
    shows_a_certificate(&server, &ours, directory.path()).await;
    finishes_branches(&server, &format!("sslmode=verify-full&sslrootcert={trusted}")).await;

    serve_with(&mut server, &issue(&ours, &["elsewhere.example"], "db"), &ours);
    let full = is_secure(&format!("{plain}?sslmode=verify-full&sslrootcert={trusted}")).await.unwrap_err();
    assert!(full.contains("elsewhere.example"), "{full}");
    assert_eq!(is_secure(&format!("{plain}?sslmode=verify-ca&sslrootcert={trusted}")).await, Ok(true));

    // Created as PostgreSQL's manual describes: a self-signed certificate, which is also the file of trusted CAs.
    let own = authority();
    serve_with(&mut server, &(own.pem(), own.key().serialize_pem()), &own);
    let own = file(directory.path(), "own.crt", &own.pem());
    assert_eq!(is_secure(&format!("{plain}?sslmode=verify-ca&sslrootcert={own}")).await, Ok(true));
}

async fn shows_a_certificate(server: &Server, ours: &Authority, directory: &Path) {
    let bank = PostgresTestDatabase::at(server).await;
    bank.plain.batch_execute("CREATE USER with_certificate").await.unwrap();
    let url = format!("{}?sslmode=require", bank.url.replace("oarlock@", "with_certificate@"));
    let refused = is_secure(&url).await.unwrap_err();
    assert!(refused.contains("certificate"), "{refused}");
    let (certificate, key) = issue(ours, &[], "with_certificate");
    let (certificate, key) = (file(directory, "user.crt", &certificate), file(directory, "user.key", &key));
    assert_eq!(is_secure(&format!("{url}&sslcert={certificate}&sslkey={key}")).await, Ok(true));
}

async fn finishes_branches(server: &Server, options: &str) {
    let mut bank = PostgresTestDatabase::at(server).await;
    bank.process_url = format!("{}?{options}", bank.url);
    let branch = prepare(&bank, &bank.process(), "secret").await;
    let other: Postgres = bank.process();
    assert_eq!(other.finish(&branch, Decision::Commit).await, Ok(Finished::Done));
    assert_eq!(other.check().await.map(|problems| problems.len()), Ok(0));
}
