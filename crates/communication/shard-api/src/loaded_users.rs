//! Shell. The route by which the operator learns whether a router has loaded a users file.

use axum::http::{HeaderMap, header};
use axum::routing::get;
use axum::{Json, Router};
use serde::{Deserialize, Serialize};

use crate::secret::bearer;
use crate::token::Token;
use crate::types::Problem;
use crate::users_file::UsersFile;

/// The response to `GET /admin/v1/users`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LoadedUsers {
    /// The [digest](crate::users_digest) of the users file that is in force, if there is one.
    pub digest: Option<String>,
}

/// Serves `GET /admin/v1/users`. It needs the token, because a digest confirms guessed passwords.
pub fn users_route<S: Clone + Send + Sync + 'static>(
    token: Option<Token>,
    file: Option<UsersFile>,
) -> Router<S> {
    let Some(token) = token else { return Router::new() };
    let describe = move |headers: HeaderMap| {
        let given = headers.get(header::AUTHORIZATION).and_then(|it| bearer(it.as_bytes()));
        std::future::ready(if given.is_some_and(|given| token.matches(given)) {
            Ok(Json(LoadedUsers { digest: file.as_ref().map(UsersFile::digest) }))
        } else {
            let problem = Problem::new(401, "token required", "send a token from --token-file");
            Err(([(header::WWW_AUTHENTICATE, "Bearer")], problem))
        })
    };
    Router::new().route("/admin/v1/users", get(describe))
}
