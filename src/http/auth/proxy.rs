//! Single sign-on through an authenticating proxy.
//!
//! The user and group headers count only if the proxy proves itself with a secret or a client certificate.

use std::path::PathBuf;

use axum::http::HeaderMap;

use super::{
    Caller,
    secret::{Secret, SecretError},
    webhook::basic,
};
use crate::error::Refusal;
use quorate_domain::rules::response::Role;

/// The longest e-mail address.
const USER_BYTES_MAX: usize = 254;

/// The `api.proxy` section of the configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProxyConfig {
    /// The file with the proxy's basic authentication password. Without one, a client certificate is required.
    pub secret_file: Option<PathBuf>,
    /// The header that names the user.
    pub user_header: String,
    /// The header that lists the user's groups, separated by commas.
    pub groups_header: String,
    /// Groups and the roles that they grant.
    pub roles: Vec<(String, Role)>,
}

/// A trusted proxy.
#[derive(Debug)]
pub struct Proxy {
    config: ProxyConfig,
    secret: Option<Secret>,
}

impl Proxy {
    /// Reads the proxy's secret.
    pub fn open(config: ProxyConfig) -> Result<Self, SecretError> {
        let secret = config.secret_file.as_deref().map(Secret::open).transpose()?;
        Ok(Self { config, secret })
    }

    /// The user that the proxy vouches for, or `None` if the request does not claim to come from the proxy.
    pub(crate) fn caller(
        &self,
        headers: &HeaderMap,
        is_certified: bool,
    ) -> Result<Option<Caller>, Refusal> {
        let ProxyConfig { user_header, groups_header, roles, .. } = &self.config;
        let users: Vec<_> = headers.get_all(user_header).iter().collect();
        if !self.is_sender(headers, is_certified) {
            if users.is_empty() {
                return Ok(None);
            }
            return Err(Refusal::Forbidden(format!(
                "The request has the header {user_header} without the proxy's credentials. Check `api.proxy.auth`."
            )));
        }
        let name = users.first().and_then(|user| str::from_utf8(user.as_bytes()).ok());
        let name = name.filter(|name| {
            users.len() == 1
                && (1..=USER_BYTES_MAX).contains(&name.len())
                && !name.contains(char::is_control)
        });
        let name = name.ok_or_else(|| {
            Refusal::Forbidden(format!(
                "The proxy must send one user name of at most {USER_BYTES_MAX} bytes in {user_header}. \
                 Check `api.proxy.user_header`."
            ))
        })?;
        let lists = headers
            .get_all(groups_header)
            .iter()
            .filter_map(|list| str::from_utf8(list.as_bytes()).ok());
        let groups: Vec<_> = lists.flat_map(|list| list.split(',')).map(str::trim).collect();
        let granted = roles.iter().filter(|(group, _)| groups.contains(&group.as_str()));
        let role = granted.map(|(_, role)| *role).max().ok_or_else(|| {
            Refusal::Forbidden(format!(
                "{name} is in no group that has a role. Ask an administrator to check `api.proxy.roles`."
            ))
        })?;
        Ok(Some(Caller { name: name.to_owned(), role }))
    }

    fn is_sender(&self, headers: &HeaderMap, is_certified: bool) -> bool {
        let Some(secret) = &self.secret else { return is_certified };
        // oauth2-proxy sends the OIDC subject as the user name, and a subject may contain colons.
        basic(headers).is_some_and(|pair| {
            [pair.split_once(':'), pair.rsplit_once(':')]
                .iter()
                .flatten()
                .any(|(_, password)| secret.is(password))
        })
    }
}
