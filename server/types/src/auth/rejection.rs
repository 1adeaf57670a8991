//! Rejections by authentication and authorization.

use thiserror::Error;

/// Reason why authentication or authorization rejected a request.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
pub enum AuthRejection {
    /// Authentication is on, and the request has no token.
    #[error("authentication is on and the request carries no token; log in first")]
    NoToken,
    /// Since the login, the user was removed, its password was changed, or the key for tokens was rotated.
    #[error("the user was removed, or its password or the key for tokens has changed; log in again")]
    Stale,
    /// The user lacks the permission.
    #[error("permission denied")]
    PermissionDenied,
    /// Authentication cannot be enabled without the user `root`.
    #[error("there is no user \"root\"; add it before enabling authentication")]
    NoRootUser,
    /// Authentication cannot be enabled while the user `root` lacks the role `root`.
    #[error("the user \"root\" has not the role \"root\"; grant it before enabling authentication")]
    NoRootRole,
    /// Authentication is off, so the operation is not possible.
    #[error("authentication is not enabled")]
    NotEnabled,
    /// Wrong name or password, or a user that has no password.
    #[error("wrong user name or password")]
    Failed,
    /// A user's name is empty.
    #[error("the user's name is empty")]
    UserNameEmpty,
    /// The user to add exists already.
    #[error("the user exists already")]
    UserExists,
    /// The user does not exist.
    #[error("there is no such user")]
    UserNotFound,
    /// A role's name is empty.
    #[error("the role's name is empty")]
    RoleNameEmpty,
    /// The role to add exists already.
    #[error("the role exists already")]
    RoleExists,
    /// The role does not exist.
    #[error("there is no such role")]
    RoleNotFound,
    /// The user does not have the role that was to be revoked.
    #[error("the user has not this role")]
    RoleNotGranted,
    /// The role does not have the permission that was to be revoked.
    #[error("the role has no permission on exactly this range")]
    PermissionNotGranted,
    /// The change would remove the user `root` or its role while authentication is on, or the range is empty.
    #[error(
        "while authentication is on, the user and the role \"root\" must stay; a range must not be empty"
    )]
    InvalidManagement,
}

impl AuthRejection {
    /// Number of this rejection in messages between members, from 1.
    pub fn number(self) -> u32 {
        Self::ALL.iter().zip(1..).find_map(|(one, number)| (*one == self).then_some(number)).unwrap_or(0)
    }

    /// Rejection with this number; `None` for zero. A number that this program does not know counts as
    /// [`Self::PermissionDenied`].
    pub fn from_number(number: u32) -> Option<Self> {
        let place = (number as usize).checked_sub(1)?;
        Some(Self::ALL.get(place).copied().unwrap_or(Self::PermissionDenied))
    }

    /// Rejections in the order of their numbers. The position in this list is stored with the outcome of a write, so
    /// new rejections must go to the end.
    pub const ALL: [Self; 16] = [
        Self::NoToken,
        Self::Stale,
        Self::PermissionDenied,
        Self::NoRootUser,
        Self::NoRootRole,
        Self::NotEnabled,
        Self::Failed,
        Self::UserNameEmpty,
        Self::UserExists,
        Self::UserNotFound,
        Self::RoleNameEmpty,
        Self::RoleExists,
        Self::RoleNotFound,
        Self::RoleNotGranted,
        Self::PermissionNotGranted,
        Self::InvalidManagement,
    ];
}
