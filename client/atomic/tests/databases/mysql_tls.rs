//! Tests of TLS to MariaDB and MySQL, with the options in addresses.

use crate::mariadb::MySqlTestDatabase;
use crate::test_database::{TestDatabase, new_transaction};
use mysql_async::prelude::Queryable;
use oarlock_atomic::mysql::MySql;
use oarlock_atomic::resource::Vote;
use oarlock_atomic::{Database, Resource};
use oarlock_test_databases::{Server, mariadb, mysql};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair,
};
use std::path::{Path, PathBuf};

/// Certificate authority, and a directory for its certificates that the server can read.
struct TestAuthority {
    issuer: CertifiedIssuer<'static, KeyPair>,
    directory: PathBuf,
}

impl TestAuthority {
    fn new(directory: &Path, name: &str) -> Self {
        let mut wanted = CertificateParams::default();
        wanted.distinguished_name.push(DnType::CommonName, name);
        wanted.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let issuer = CertifiedIssuer::self_signed(wanted, KeyPair::generate().unwrap()).unwrap();
        std::fs::write(directory.join(name), issuer.pem()).unwrap();
        Self { issuer, directory: directory.to_owned() }
    }

    /// Writes `NAME.crt` and `NAME.key`, for this host.
    fn sign(&self, name: &str, host: &str) {
        let mut wanted = CertificateParams::new([host.to_owned()]).unwrap();
        wanted.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let key = KeyPair::generate().unwrap();
        let made = wanted.signed_by(&key, &self.issuer).unwrap();
        std::fs::write(self.directory.join(format!("{name}.crt")), made.pem()).unwrap();
        std::fs::write(self.directory.join(format!("{name}.key")), key.serialize_pem()).unwrap();
    }
}

/// Returns the cipher of a connection to this address, which is empty without TLS, or the reason why there is no
/// connection.
async fn cipher(url: &str) -> Result<String, String> {
    let database = MySql::new(url).map_err(|error| error.to_string())?;
    let work = database.open(&new_transaction().branch("shop")).await.map_err(|error| error.to_string())?;
    let status: Option<(String, String)> =
        work.connection().await.unwrap().query_first("SHOW SESSION STATUS LIKE 'Ssl_cipher'").await.unwrap();
    work.roll_back().await;
    Ok(status.unwrap().1)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn mariadb_speaks_tls() {
    let Some(server) = tokio::task::block_in_place(|| mariadb(&[])) else { return };
    speaks_tls_as_its_address_asks_for(server, ("skip-ssl", "1")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs a database or a broker"]
async fn mysql_speaks_tls() {
    let Some(server) = tokio::task::block_in_place(|| mysql(&[])) else { return };
    speaks_tls_as_its_address_asks_for(server, ("tls-version", "")).await;
}

/// Tests the TLS modes of an address. `off` is the server's setting that disables TLS.
async fn speaks_tls_as_its_address_asks_for(mut server: Server, off: (&str, &str)) {
    let directory = server.data();
    let (known, _unknown) =
        (TestAuthority::new(&directory, "known.ca"), TestAuthority::new(&directory, "other.ca"));
    known.sign("exact", &server.address().ip().to_string());
    known.sign("elsewhere", "db.example");
    let file = |name: &str| directory.join(name).display().to_string();
    for (option, name) in [("ssl-ca", "known.ca"), ("ssl-cert", "exact.crt"), ("ssl-key", "exact.key")] {
        server.set(option, &file(name));
    }
    tokio::task::block_in_place(|| server.restart());
    let shop = MySqlTestDatabase::at(&server).await;
    let (ca, other_ca) = (file("known.ca"), file("other.ca"));
    let address = |options: &str| format!("{}?{options}", shop.url());

    for secure in [
        "",
        "ssl-mode=REQUIRED",
        &format!("ssl-mode=VERIFY_CA&ssl-ca={ca}"),
        &format!("ssl-mode=VERIFY_IDENTITY&ssl-ca={ca}"),
        &format!("require_ssl=true&sslca={ca}"),
    ] {
        assert!(cipher(&address(secure)).await.unwrap().len() > 5, "{secure}");
    }
    assert_eq!(cipher(&address("ssl-mode=DISABLED")).await.unwrap(), "");
    for (options, why) in [
        (format!("ssl-mode=VERIFY_CA&ssl-ca={other_ca}"), "not trusted here"),
        (format!("ssl=true&ssl-ca={other_ca}"), "not trusted here"),
        ("require_ssl=true".to_owned(), "not trusted here"),
    ] {
        let refused = cipher(&address(&options)).await.unwrap_err();
        assert!(refused.contains(why), "{options}: {refused}");
    }

    // Creates a user who must have a client certificate, and one whose password has never been checked before.
    let (user, url) = shop.new_user("REQUIRE X509").await;
    shop.sql(format!("GRANT ALL ON *.* TO {user}@'%'")).await;
    let shown = format!("ssl-ca={ca}&ssl-cert={}&ssl-key={}", file("exact.crt"), file("exact.key"));
    assert!(cipher(&format!("{url}?{shown}")).await.unwrap().len() > 5);
    let refused = cipher(&format!("{url}?ssl-ca={ca}")).await.unwrap_err();
    assert!(refused.contains("Access denied") && !refused.contains("s3cret"), "{refused}");
    for mode in ["DISABLED", "REQUIRED"] {
        let (user, url) = shop.new_user("").await;
        shop.sql(format!("GRANT ALL ON *.* TO {user}@'%'")).await;
        assert_eq!(cipher(&format!("{url}?ssl-mode={mode}")).await.unwrap().is_empty(), mode == "DISABLED");
    }

    server.set("ssl-cert", &file("elsewhere.crt"));
    server.set("ssl-key", &file("elsewhere.key"));
    tokio::task::block_in_place(|| server.restart());
    let named = cipher(&address(&format!("ssl-mode=VERIFY_IDENTITY&ssl-ca={ca}"))).await.unwrap_err();
    assert!(named.contains("is not for") && named.contains("db.example"), "{named}");
    assert!(cipher(&address(&format!("ssl-mode=VERIFY_CA&ssl-ca={ca}"))).await.unwrap().len() > 5);

    server.set(off.0, off.1);
    tokio::task::block_in_place(|| server.restart());
    assert_eq!(cipher(&address("")).await.unwrap(), "", "it is only preferred");
    let refused = cipher(&address("ssl-mode=REQUIRED")).await.unwrap_err();
    assert!(refused.contains("does not speak TLS"), "{refused}");
    assert!(shop.process().init().await.is_ok());
}
