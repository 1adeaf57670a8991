//! Preference for the members of the client's own site. Calls to another site cross the link, and fail with it.

use super::{AVOIDED, EndpointList, Endpoints};
use oarlock_proto::v1;
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// The client's own sites, and the endpoints of all others.
#[derive(Default)]
pub(super) struct SitePreference {
    /// Names of the own sites. They are kept while no endpoint from the caller is among the members.
    own: Vec<String>,
    /// Endpoints of members at other sites.
    pub(super) far: Vec<String>,
    /// Site of each member's endpoint; empty if the cluster has one site.
    site_of: HashMap<String, String>,
}

impl SitePreference {
    /// Returns whether one of the `given` endpoints may lead to another site than the endpoint `in_use`.
    pub(super) fn is_any_elsewhere(&self, given: &[String], in_use: &str) -> bool {
        let site = self.site_of.get(in_use);
        let is_elsewhere = |url: &String| url != in_use && (site.is_none() || self.site_of.get(url) != site);
        !self.site_of.is_empty() && given.iter().any(is_elsewhere)
    }
}

impl EndpointList {
    fn is_far_in_use(&self) -> bool {
        self.sites.far.contains(&self.urls[self.at])
    }
}

impl Endpoints {
    /// Finds the endpoints of other sites. The own site is `chosen`, or else each site with an endpoint from the
    /// caller, or else that of the member `asked`, which a load balancer or another name may have led to.
    pub(crate) fn note_sites(&self, members: &[v1::Member], asked: u64, chosen: Option<&str>) {
        let urls_of = |member: &v1::Member| self.options.urls(&member.client_urls);
        let sites_where = |is_own: &dyn Fn(&v1::Member) -> bool| -> Vec<String> {
            members.iter().filter(|member| is_own(member)).map(|member| member.site.clone()).collect()
        };
        let given = sites_where(&|member| urls_of(member).iter().any(|url| self.given.contains(url)));
        let mut list = self.lock();
        let has_members = |sites: &[String]| members.iter().any(|member| sites.contains(&member.site));
        if let Some(chosen) = chosen {
            list.sites.own = vec![chosen.to_owned()];
        } else if !given.is_empty() {
            list.sites.own = given;
        } else if !has_members(&list.sites.own) {
            list.sites.own = sites_where(&|member| member.id == asked);
        }
        let own = &list.sites.own;
        let far = members.iter().filter(|member| has_members(own) && !own.contains(&member.site));
        list.sites.far = far.flat_map(urls_of).collect();

        list.sites.site_of.clear();
        if members.iter().any(|member| member.site != members[0].site) {
            for member in members {
                list.sites.site_of.extend(urls_of(member).into_iter().map(|url| (url, member.site.clone())));
            }
        }
    }

    /// Returns whether a member of another site is in use, and it is time to try the own site again. If so, the caller
    /// has to try.
    pub(crate) fn is_site_check_due(&self, interval: Duration) -> bool {
        let mut list = self.lock();
        let is_due = list.is_far_in_use() && list.members_checked.elapsed() >= interval;
        if is_due {
            list.members_checked = Instant::now();
        }
        is_due
    }

    /// Returns the endpoints of the own site that have not failed recently, if one of another site is in use.
    pub(crate) fn nearer_urls(&self) -> Vec<String> {
        let list = self.lock();
        if !list.is_far_in_use() {
            return Vec::new();
        }
        let is_usable = |url: &&String| {
            !list.sites.far.contains(url) && list.failed.get(*url).is_none_or(|at| at.elapsed() >= AVOIDED)
        };
        list.order(list.at).into_iter().map(|at| &list.urls[at]).filter(is_usable).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::endpoints::ConnectOptions;

    /// Creates the endpoints of a client that has asked member 3, of the members a1, a2, b1 and b2.
    fn discovered(given: &str, chosen: Option<&str>) -> Endpoints {
        let endpoints = Endpoints::new(vec![given.into()], 0, ConnectOptions::default()).expect("valid");
        let member = |(name, id): (&str, u64)| v1::Member {
            id,
            site: name[..1].into(),
            client_urls: vec![format!("http://{name}:1")],
            ..Default::default()
        };
        let members: Vec<_> = ["a1", "a2", "b1", "b2"].into_iter().zip(1..).map(member).collect();
        endpoints.add_reported(members.iter().flat_map(|member| member.client_urls.clone()).collect());
        endpoints.note_sites(&members, 3, chosen);
        endpoints
    }

    /// Returns the hosts in the order in which they are tried if each one fails.
    fn tried(endpoints: &Endpoints) -> Vec<String> {
        let next = |_| {
            let url = endpoints.url_for_stream();
            endpoints.note_failure(&url);
            url["http://".len()..url.len() - 2].to_owned()
        };
        (0..endpoints.urls().len()).map(next).collect()
    }

    #[test]
    fn the_site_of_the_given_endpoints_is_tried_first() {
        assert_eq!(tried(&discovered("b1:1", None)), ["b1", "b2", "a1", "a2"]);
    }

    #[test]
    fn behind_a_load_balancer_the_answering_member_decides() {
        assert_eq!(tried(&discovered("balancer:1", None))[..3], ["balancer", "b1", "b2"]);
    }

    #[test]
    fn only_a_client_with_a_given_endpoint_elsewhere_looks_for_a_failover() {
        assert!(discovered("b1:1", None).is_survey_due("http://a1:1"));
        assert!(discovered("balancer:1", None).is_survey_due("http://a1:1"));
        assert!(!discovered("b1:1", None).is_survey_due("http://b2:1"));
        assert!(!discovered("balancer:1", None).is_survey_due("http://balancer:1"));
    }

    #[test]
    fn a_chosen_site_wins_over_the_given_endpoints_if_it_has_members() {
        assert_eq!(discovered("a1:1", Some("b")).nearer_urls(), ["http://b1:1", "http://b2:1"]);
        assert!(discovered("a1:1", Some("c")).nearer_urls().is_empty());
    }
}
