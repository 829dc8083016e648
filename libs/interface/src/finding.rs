//! The result of comparing two versions, or a version with stored data.

/// The subject of a [`Finding`], which decides its remedy.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Deserialize, serde::Serialize,
)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum FindingKind {
    /// Pending timers cannot call their method.
    Timer,
    /// Messages or dead letters cannot call their handler or callback.
    Message,
    /// Workflow runs cannot continue.
    Run,
    /// Stored rows cannot be read, or parts of them are ignored.
    Row,
    /// A stored type changes without a new layout.
    Layout,
    /// An object type is removed.
    RemovedType,
    /// The steps change numbers, and say nothing about those of work under way.
    Numbers,
    /// The steps do not restore a value.
    Loss,
    /// A plugin converts another's rows for good.
    Takeover,
    /// A risk that stops no switch, such as new values that a rollback could not read.
    Warning,
    /// Any other breaking change, also one of a later release's kinds.
    #[serde(other)]
    Other,
}

impl FindingKind {
    /// Whether an activation with such a finding needs its caller's consent. The module itself declares
    /// a takeover, so that needs no further one.
    pub fn stops_activation(self) -> bool {
        !matches!(self, Self::Warning | Self::Takeover)
    }

    /// The kind with this name in the APIs; `Other` if the name is unknown.
    pub fn named(name: &str) -> Self {
        serde_json::from_value(name.into()).unwrap_or(Self::Other)
    }
}

/// One problem.
#[derive(Clone, Debug, PartialEq, Eq, serde::Deserialize, serde::Serialize)]
#[non_exhaustive]
pub struct Finding {
    /// Its subject.
    pub kind: FindingKind,
    /// One line for people. It may quote keys and values.
    pub text: String,
}

impl Finding {
    /// A finding of this kind.
    pub fn new(kind: FindingKind, text: impl Into<String>) -> Self {
        Finding { kind, text: text.into() }
    }
}
