//! Instant queries to Prometheus, or to another server with its HTTP API.

use crate::commands::agent_file::MonitorSection;
use axum::body::{Body, to_bytes};
use http::{HeaderMap, HeaderName, HeaderValue, Request, Uri};
use hyper_util::client::legacy::Client as HttpClient;
use hyper_util::rt::TokioExecutor;
use oarlock_tls::Tls;
use oarlock_tls::http::Connector;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use std::error::Error;

/// Largest response, in bytes.
const RESPONSE_BYTES_MAX: usize = 4 << 20;
/// Longest warning that goes into a summary, in bytes.
const WARNING_BYTES_MAX: usize = 300;

/// Result of a query.
pub(super) struct PrometheusResult {
    /// Value of each series. Those that are not a number, as after a division by zero, are left out.
    pub values: Vec<f64>,
    /// The first warning that data may be missing, as Thanos gives when it cannot reach a store.
    pub warning: Option<String>,
}

/// Client of one Prometheus.
pub(super) struct PrometheusClient {
    url: String,
    headers: HeaderMap,
    http: HttpClient<Connector, Body>,
}

impl PrometheusClient {
    /// Creates the client, if the file names a Prometheus. Messages quote neither the URL nor the headers' values.
    pub(super) fn of(monitor: &MonitorSection) -> Result<Option<Self>, String> {
        let Some(url) = &monitor.prometheus else { return Ok(None) };
        let is_usable =
            |url: &Uri| matches!(url.scheme_str(), Some("http" | "https")) && url.query().is_none();
        let parsed = url.parse().ok().filter(is_usable);
        let parsed: Uri = parsed.ok_or("prometheus is not a URL such as http://127.0.0.1:9090")?;
        if parsed.authority().is_some_and(|authority| authority.as_str().contains('@')) {
            return Err("the URL of prometheus has a login; send it with prometheus_headers".into());
        }
        let mut headers = HeaderMap::new();
        for (name, value) in &monitor.prometheus_headers {
            let header = HeaderName::try_from(name).ok().zip(HeaderValue::try_from(value).ok());
            let (name, value) =
                header.ok_or_else(|| format!("prometheus_headers: {name:?} is no valid header"))?;
            headers.insert(name, value);
        }
        let tls = monitor.prometheus_cacert.iter().fold(Tls::new(), Tls::authorities);
        if monitor.prometheus_cacert.is_some() {
            tls.check().map_err(|error| format!("prometheus_cacert: {error}"))?;
        }
        let http = HttpClient::builder(TokioExecutor::new()).build(Connector::new(&tls, None));
        Ok(Some(Self { url: url.trim_end_matches('/').to_owned(), headers, http }))
    }

    /// Sends an instant query.
    pub(super) async fn query(&self, query: &str) -> Result<PrometheusResult, String> {
        let url = format!("{}/api/v1/query?query={}", self.url, utf8_percent_encode(query, NON_ALPHANUMERIC));
        let mut request = Request::get(url).body(Body::empty()).map_err(|error| error.to_string())?;
        *request.headers_mut() = self.headers.clone();
        let response = self.http.request(request).await;
        let (head, body) =
            response.map_err(|error| format!("Prometheus: {}", root_cause(&error)))?.into_parts();
        let body = to_bytes(Body::new(body), RESPONSE_BYTES_MAX).await;
        let body = body.map_err(|error| format!("cannot read the response of Prometheus: {error}"))?;
        let document: Value = serde_json::from_slice(&body).unwrap_or_default();
        match (document["status"].as_str(), document["error"].as_str()) {
            (Some("success"), _) => {
                Ok(PrometheusResult { values: values_in(&document["data"])?, warning: warning_in(&document) })
            }
            (_, Some(error)) => Err(format!("Prometheus refuses the query: {error}")),
            _ => Err(format!("Prometheus answers {}, without a result", head.status)),
        }
    }
}

fn values_in(data: &Value) -> Result<Vec<f64>, String> {
    let samples = match (data["resultType"].as_str(), &data["result"]) {
        (Some("scalar"), sample) => vec![sample],
        (Some("vector"), Value::Array(series)) => series.iter().map(|series| &series["value"]).collect(),
        _ => return Err("the query must return an instant vector or a scalar".into()),
    };
    let values = samples.iter().filter_map(|sample| sample[1].as_str()?.parse::<f64>().ok());
    Ok(values.filter(|value| !value.is_nan()).collect())
}

fn warning_in(document: &Value) -> Option<String> {
    let mut warnings = document["warnings"].as_array()?.iter().filter_map(Value::as_str);
    // Remarks on the query itself, such as "metric might not be a counter", come with every result.
    let warning = warnings.find(|warning| !warning.starts_with("PromQL "))?;
    Some(warning[..warning.floor_char_boundary(WARNING_BYTES_MAX)].to_owned())
}

fn root_cause<'e>(error: &'e (dyn Error + 'static)) -> &'e (dyn Error + 'static) {
    error.source().map_or(error, root_cause)
}
