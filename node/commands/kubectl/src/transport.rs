//! Connections to the API server: through a proxy if one is set, with a token that can change.
//!
//! kube's own support of proxies is not used. It compares `NO_PROXY` with the address of the proxy instead of that of the API server,
//! rejects lists with an empty item, and uses the proxy for addresses of this machine.

use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use http::header::AUTHORIZATION;
use http::{HeaderValue, Request, Uri};
use hyper_util::client::legacy::connect::proxy::{SocksV5, Tunnel};
use hyper_util::client::legacy::connect::{Connection, HttpConnector};
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use hyper_util::rt::TokioExecutor;
use kube::client::{Body, ConfigExt};
use kube::config::Kubeconfig;
use kube::{Client, Config};
use tower::util::{BoxService, MapRequestLayer};
use tower::{BoxError, Layer, Service, ServiceExt};

/// Time to connect to the API server or to the proxy.
const CONNECT_LIMIT: Duration = Duration::from_secs(10);

type Error = Box<dyn std::error::Error + Send + Sync>;

/// The client for an API server.
pub(crate) fn client(mut config: Config, proxy: Option<&Intercept>) -> Result<Client, Error> {
    let mut tcp = HttpConnector::new();
    tcp.enforce_http(false);
    tcp.set_connect_timeout(Some(CONNECT_LIMIT));
    let token_file = config.auth_info.token_file.take();
    if token_file.is_some() {
        config.auth_info.token = None;
    }
    let service = match proxy.map(|proxy| (proxy, proxy.uri().scheme_str())) {
        None => connected(&config, tcp)?,
        Some((proxy, Some("http"))) => connected(&config, tunnel(proxy, tcp))?,
        Some((proxy, Some("https"))) => {
            let connector = config.rustls_https_connector_with_connector(tcp)?;
            connected(&config, tunnel(proxy, connector))?
        }
        Some((proxy, Some("socks5" | "socks5h"))) => {
            let socks = SocksV5::new(proxy.uri().clone(), tcp);
            let socks = match proxy.raw_auth() {
                Some((user, password)) => socks.with_auth(user.to_owned(), password.to_owned()),
                None => socks,
            };
            connected(&config, socks)?
        }
        Some((proxy, _)) => return Err(format!("the proxy {} has an unknown scheme", proxy.uri()).into()),
    };
    let namespace = config.default_namespace;
    match token_file {
        Some(path) => Ok(Client::new(with_token(path.into(), service)?, namespace)),
        None => Ok(Client::new(service, namespace)),
    }
}

fn tunnel<C>(proxy: &Intercept, connector: C) -> Tunnel<C> {
    let tunnel = Tunnel::new(proxy.uri().clone(), connector);
    match proxy.basic_auth() {
        Some(auth) => tunnel.with_auth(auth.clone()),
        None => tunnel,
    }
}

type Http = BoxService<Request<Body>, http::Response<hyper::body::Incoming>, BoxError>;

/// Sends requests through connections of this kind, with the credentials and headers of the configuration.
fn connected<C>(config: &Config, connector: C) -> Result<Http, Error>
where
    C: Service<Uri> + Clone + Send + Sync + 'static,
    C::Error: Into<BoxError> + std::error::Error + Send + Sync,
    C::Future: Send + Unpin + 'static,
    C::Response: hyper::rt::Read + hyper::rt::Write + Connection + Send + Unpin + 'static,
{
    let tls = config.rustls_https_connector_with_connector(connector)?;
    let client = hyper_util::client::legacy::Client::builder(TokioExecutor::new()).build::<_, Body>(tls);
    let service = config.extra_headers_layer()?.layer(client.map_err(BoxError::from));
    let service = match config.auth_layer()? {
        Some(layer) => layer.layer(service).boxed(),
        None => service.boxed(),
    };
    Ok(config.base_uri_layer().layer(service).boxed())
}

/// Adds the token of a file to requests. The file is read each time, because tokens are replaced while the program runs.
fn with_token(path: PathBuf, service: Http) -> Result<Http, Error> {
    let mut token =
        read_token(&path).map_err(|error| format!("the token file {} can't be read: {error}", path.display()))?;
    let layer = MapRequestLayer::new(move |mut request: Request<Body>| {
        if let Ok(newer) = read_token(&path) {
            token = newer;
        }
        request.headers_mut().insert(AUTHORIZATION, token.clone());
        request
    });
    Ok(layer.layer(service).boxed())
}

/// The header with the token of a file. Editors and `echo` end a file with a line break, which is not part of the token.
fn read_token(path: &Path) -> io::Result<HeaderValue> {
    let token = std::fs::read_to_string(path)?;
    let mut header = HeaderValue::try_from(format!("Bearer {}", token.trim())).map_err(io::Error::other)?;
    header.set_sensitive(true);
    Ok(header)
}

/// The `proxy-url` of the cluster that a context names.
pub(crate) fn named_proxy(kubeconfig: &Kubeconfig, context: Option<&str>) -> Option<String> {
    let context = context.or(kubeconfig.current_context.as_deref())?;
    let context = kubeconfig.contexts.iter().find(|named| named.name == context)?.context.as_ref()?;
    let cluster = kubeconfig.clusters.iter().find(|named| named.name == context.cluster)?.cluster.as_ref()?;
    cluster.proxy_url.clone().filter(|url| !url.is_empty())
}

/// The error leaves out user and password.
fn invalid_proxy(setting: &str, url: &str) -> String {
    let url = url.rsplit_once('@').map_or(url.to_owned(), |(_, host)| format!("…@{host}"));
    format!("{setting} is `{url}`, which is not a valid proxy URL")
}

/// The proxy for an API server: the one that the kubeconfig names, else that of the environment.
pub(crate) fn proxy(
    server: &Uri,
    named: Option<&str>,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<Option<Intercept>, String> {
    let find = |url: &str, excluded: &str| Matcher::builder().all(url).no(excluded).build_lossy().intercept(server);
    if let Some(url) = named {
        return find(url, "").map(Some).ok_or_else(|| invalid_proxy("proxy-url", url));
    }
    let either = |name: &str| {
        let set = |name: &str| variable(name).filter(|value| !value.trim().is_empty());
        set(name).or_else(|| set(&name.to_lowercase()))
    };
    let name = if server.scheme_str() == Some("http") { "HTTP_PROXY" } else { "HTTPS_PROXY" };
    let Some(url) = either(name).filter(|_| !is_local(server)) else { return Ok(None) };
    if find(&url, "").is_none() {
        return Err(invalid_proxy(name, &url));
    }
    Ok(find(&url, &excluded(&either("NO_PROXY").unwrap_or_default(), server)))
}

/// Whether an address is of this machine. As in kubectl, the environment's proxy is not used for it.
fn is_local(server: &Uri) -> bool {
    let host = server.host().unwrap_or_default().trim_matches(['[', ']']);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

/// `NO_PROXY` in the form that [`Matcher`] understands: without ports, and without the asterisk of `*.example.com`.
fn excluded(no_proxy: &str, server: &Uri) -> String {
    let port = server.port_u16().unwrap_or(if server.scheme_str() == Some("http") { 80 } else { 443 });
    let items = no_proxy.split(',').map(str::trim).filter_map(|item| {
        let item = if item.starts_with("*.") { &item[1..] } else { item };
        match item.rsplit_once(':').map(|(host, port)| (host, port.parse::<u16>())) {
            // An IPv6 address has more colons.
            Some((host, Ok(number))) if !host.contains(':') || host.ends_with(']') => {
                (number == port).then(|| host.trim_matches(['[', ']']))
            }
            _ => Some(item),
        }
    });
    items.filter(|item| !item.is_empty()).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(server: &str, named: Option<&str>, variables: &[(&str, &str)]) -> Result<Option<String>, String> {
        let variable =
            |name: &str| variables.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).to_owned());
        let proxy = proxy(&server.parse().unwrap(), named, variable)?;
        Ok(proxy.map(|proxy| proxy.uri().to_string()))
    }

    #[test]
    fn the_proxy_is_chosen_as_kubectl_does() {
        let through = |proxy: &str| Ok(Some(proxy.to_owned()));
        let both = [("HTTPS_PROXY", "proxy.corp:3128"), ("http_proxy", "http://plain:80")];
        assert_eq!(found("https://api.corp:6443", None, &both), through("http://proxy.corp:3128/"));
        assert_eq!(found("http://api.corp:6443", None, &both), through("http://plain:80/"));
        for local in ["https://127.0.0.1:6443", "https://localhost:6443", "https://[::1]:6443"] {
            assert_eq!(found(local, None, &both), Ok(None), "{local}");
        }
        // The kubeconfig's own proxy is for exactly this cluster: NO_PROXY does not matter.
        let excluded = [("HTTPS_PROXY", "http://other"), ("NO_PROXY", "*")];
        assert_eq!(found("https://127.0.0.1:1", Some("socks5://s:1080"), &excluded), through("socks5://s:1080/"));
        assert!(found("https://api.corp", Some("ftp://x"), &[]).unwrap_err().contains("proxy-url is `ftp://x`"));
        assert!(found("https://api.corp", None, &[("HTTPS_PROXY", "a b")]).unwrap_err().contains("HTTPS_PROXY"));
        assert_eq!(found("https://api.corp", None, &[("HTTPS_PROXY", "")]), Ok(None));
    }

    #[test]
    fn no_proxy_names_hosts_domains_networks_and_ports() {
        for (list, is_excluded) in [
            ("api.corp", true),
            ("localhost, .corp,", true),
            ("*.corp", true),
            ("*", true),
            ("api.corp:6443", true),
            ("api.corp:443", false),
            ("other.corp,,", false),
            ("", false),
        ] {
            let variables = [("HTTPS_PROXY", "http://proxy"), ("NO_PROXY", list)];
            let proxy = found("https://api.corp:6443", None, &variables).unwrap();
            assert_eq!(proxy.is_none(), is_excluded, "{list}");
        }
        let variables = [("HTTPS_PROXY", "http://proxy"), ("no_proxy", "10.0.0.0/8")];
        assert_eq!(found("https://10.1.2.3:6443", None, &variables), Ok(None));
    }

    #[test]
    fn a_trailing_newline_is_removed_from_a_token() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("token");
        std::fs::write(&path, "abc\r\n").unwrap();
        assert_eq!(read_token(&path).unwrap(), "Bearer abc");
        assert!(read_token(folder.path()).is_err());
    }
}
