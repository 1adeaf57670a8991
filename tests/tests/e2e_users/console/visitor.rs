//! A minimal browser: keeps the cookie, follows links, and posts forms.

use oarlock_test_cluster::{MemberProcess, wait_for_value};

/// A user's browser at one member.
pub struct ConsoleVisitor<'m> {
    member: &'m MemberProcess,
    pub cookie: String,
}

/// A response of the console.
#[derive(Debug)]
pub struct ConsoleResponse {
    pub status: u16,
    pub head: String,
    pub body: String,
}

/// Percent-encodes a field's value.
pub fn encoded(value: impl AsRef<[u8]>) -> String {
    value.as_ref().iter().map(|byte| format!("%{byte:02X}")).collect()
}

fn unquoted(markup: &str) -> String {
    markup.replace("&lt;", "<").replace("&gt;", ">").replace("&quot;", "\"").replace("&amp;", "&")
}

impl<'m> ConsoleVisitor<'m> {
    pub fn at(member: &'m MemberProcess) -> Self {
        Self { member, cookie: String::new() }
    }

    /// Logs in as a user whose password is its name.
    pub async fn logged_in(member: &'m MemberProcess, user: &str) -> Self {
        let response = Self::at(member).post("login", &format!("user={user}&password={user}")).await;
        assert_eq!(response.status, 303, "{response:?}");
        Self { member, cookie: response.cookie() }
    }

    /// Sends a request for an address below `/console/`.
    pub async fn send(&self, method: &str, address: &str, headers: &[&str], body: &str) -> ConsoleResponse {
        let mut headers: Vec<String> = headers.iter().map(ToString::to_string).collect();
        headers.push(format!("cookie: other=1; {}", self.cookie));
        let text = self.member.http(method, &format!("/console/{address}"), &headers, body).await;
        let text = text.unwrap_or_else(|| panic!("no response for {address}: {}", self.member.last_words()));
        let (head, body) =
            text.split_once("\r\n\r\n").unwrap_or_else(|| panic!("{address}: {}", self.member.last_words()));
        ConsoleResponse {
            status: head[9..12].parse().expect("a status"),
            head: head.to_owned(),
            body: body.to_owned(),
        }
    }

    pub async fn get(&self, address: &str) -> ConsoleResponse {
        self.send("GET", address, &[], "").await
    }

    /// Posts a form, as one of the console's own pages does.
    pub async fn post(&self, address: &str, form: &str) -> ConsoleResponse {
        self.send("POST", address, &["origin: http://localhost"], form).await
    }

    /// Loads a page until its text contains these words.
    pub async fn wait_for(&self, address: &str, words: &str) -> ConsoleResponse {
        wait_for_value(async || self.get(address).await, |page| page.text().contains(words)).await
    }
}

impl ConsoleResponse {
    /// Returns a header; empty if it is missing.
    pub fn header(&self, name: &str) -> &str {
        self.head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": ")).unwrap_or_default()
    }

    /// Returns the name and value of the cookie that the response sets; empty if it sets none.
    pub fn cookie(&self) -> String {
        self.header("set-cookie").split(';').next().unwrap_or_default().to_owned()
    }

    /// Returns the command at the end of the page.
    pub fn command(&self) -> Option<String> {
        self.between("On the command line</span> <code>", "</code>").map(unquoted)
    }

    /// Returns the text that a reader sees, with a space between cells.
    pub fn text(&self) -> String {
        let spaced = self.body.replace("</td>", " </td>");
        unquoted(&spaced.split('<').filter_map(|part| Some(part.split_once('>')?.1)).collect::<String>())
    }

    /// Returns the targets of all links, below `/console/`.
    pub fn links(&self) -> Vec<String> {
        let targets =
            self.body.split("<a ").skip(1).filter_map(|link| link.split_once("href=\"")?.1.split('"').next());
        let own = |target: &str| {
            unquoted(target.strip_prefix("/console/").unwrap_or_else(|| panic!("a link to {target}")))
        };
        targets.filter(|target| *target != "#content").map(own).collect()
    }

    /// Returns the first link that begins like this.
    pub fn link(&self, start: &str) -> Option<String> {
        self.links().into_iter().find(|link| link.starts_with(start))
    }

    /// Returns the target of the link to the next page.
    pub fn next_page(&self) -> Option<String> {
        Some(unquoted(self.between("rel=\"next\" href=\"/console/", "\"")?))
    }

    /// Returns the fields of an action's form, with the name typed as the form asks.
    pub fn filled_form(&self) -> String {
        let seen = self
            .between("name=\"seen\" value=\"", "\"")
            .unwrap_or_else(|| panic!("no form: {}", self.text()));
        let typed = unquoted(self.between("type <code>", "</code>").unwrap_or_default());
        format!("seen={seen}&typed={}", encoded(typed))
    }

    /// Returns the markup between the first `start` and the next `end`.
    pub fn between(&self, start: &str, end: &str) -> Option<&str> {
        self.body.split_once(start)?.1.split(end).next()
    }
}
