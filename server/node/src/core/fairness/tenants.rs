//! Tenants, which share a member: users or, without login, the addresses that requests come from.

use oarlock_base::net::remote::network;
use oarlock_types::Caller;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

/// Number of characters of a user's name that a refusal contains.
const NAME_CHARS: usize = 64;

/// The tenant that makes a request.
#[derive(Clone, Copy, Debug)]
pub struct Tenant<'a> {
    /// The user or server on whose behalf the request is made.
    pub caller: &'a Caller,
    /// The client's address, if known.
    pub from: Option<IpAddr>,
    /// The client's connection; see [`Origin::client`](crate::core::request::Origin::client).
    pub client: u64,
}

/// Owned identity of a tenant.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TenantKey {
    /// The server itself.
    Server,
    /// A user, by name.
    User(Arc<str>),
    /// Clients without a login, by network.
    Address(Option<IpAddr>),
    /// The writes of a tenant over HTTP/1. Each has a connection, so a write of another protocol would wait for a turn of
    /// them all.
    OverHttp1(Box<TenantKey>),
}

impl Tenant<'_> {
    /// Returns the tenant's identity.
    pub fn key(self) -> TenantKey {
        match self.caller {
            Caller::Server => TenantKey::Server,
            Caller::User(user) => TenantKey::User(user.name.as_str().into()),
            Caller::Anonymous => TenantKey::Address(self.from.map(network)),
        }
    }

    /// Returns the tenant's name for error messages.
    pub fn name(self) -> Cow<'static, str> {
        match (self.caller, self.from.map(network)) {
            (Caller::User(user), _) => {
                user.name.chars().take(NAME_CHARS).flat_map(char::escape_debug).collect::<String>().into()
            }
            (Caller::Anonymous | Caller::Server, Some(address @ IpAddr::V4(_))) => address.to_string().into(),
            (Caller::Anonymous | Caller::Server, Some(address)) => format!("{address}/64").into(),
            (Caller::Anonymous | Caller::Server, None) => "this client".into(),
        }
    }
}

/// Map with one value for each tenant.
#[derive(Debug, Default)]
pub struct PerTenant<T> {
    users: BTreeMap<String, T>,
    addresses: BTreeMap<Option<IpAddr>, T>,
}

impl<T: Default> PerTenant<T> {
    /// Returns the value of a tenant, which is created if necessary; `None` for the server itself, which is not a
    /// tenant.
    pub fn of(&mut self, who: Tenant<'_>) -> Option<&mut T> {
        match who.caller {
            Caller::Server => None,
            Caller::Anonymous => Some(self.addresses.entry(who.from.map(network)).or_default()),
            Caller::User(user) => {
                if !self.users.contains_key(&user.name) {
                    self.users.insert(user.name.clone(), T::default());
                }
                self.users.get_mut(&user.name)
            }
        }
    }

    /// Number of tenants.
    pub fn count(&self) -> usize {
        self.users.len() + self.addresses.len()
    }

    /// The values of all tenants.
    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.users.values().chain(self.addresses.values())
    }

    /// Changes the value of each tenant.
    pub fn each(&mut self, change: impl FnMut(&mut T)) {
        self.users.values_mut().chain(self.addresses.values_mut()).for_each(change);
    }

    /// Keeps only the tenants whose values fulfil the condition.
    pub fn retain(&mut self, counts: impl Fn(&T) -> bool) {
        self.users.retain(|_, known| counts(known));
        self.addresses.retain(|_, known| counts(known));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_is_one_tenant_whatever_it_logged_in_with() {
        let mut tenants = PerTenant::<u32>::default();
        for proven_at in 0..10 {
            let caller = Caller::user("a", proven_at);
            *tenants.of(Tenant { caller: &caller, from: None, client: 0 }).expect("a tenant") += 1;
        }
        assert!(tenants.of(Tenant { caller: &Caller::Server, from: None, client: 0 }).is_none());
        assert_eq!(tenants.count(), 1);
        tenants.retain(|count| *count > 10);
        assert_eq!(tenants.count(), 0);
    }

    #[test]
    fn odd_names_stay_on_their_line() {
        let caller = Caller::user("a\nb", 1);
        assert_eq!(Tenant { caller: &caller, from: None, client: 0 }.name(), "a\\nb");
        let from = "2001:db8:1:2:3::4".parse().ok();
        assert_eq!(Tenant { caller: &Caller::Anonymous, from, client: 0 }.name(), "2001:db8:1:2::/64");
    }
}
