//! Pure. The findings of Holdfast's own checks. A judgement stores each as the name of a rule.

macro_rules! causes {
    ($($name:ident $rule:literal $words:literal,)*) => {
        /// One such finding.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        pub enum Cause {
            $(#[doc = $words] $name,)*
        }

        impl Cause {
            /// All of them, in the order of their variants.
            pub const ALL: &[Cause] = &[$(Cause::$name),*];

            /// Returns the name of its rule.
            pub fn rule(self) -> &'static str {
                [$($rule),*][self as usize]
            }

            /// Returns a sentence for the reader. It is plain ASCII, and fits a header field.
            pub fn words(self) -> &'static str {
                [$($words),*][self as usize]
            }
        }
    };
}

causes! {
    BannedFile "HOLDFAST_BANNED_FILE" "It has a kind of file that your organization does not accept.",
    PosesAsUs "HOLDFAST_POSES_AS_US" "It claims to come from this mail service, but does not.",
    OwnDomain "HOLDFAST_OWN_DOMAIN" "It claims to come from your own organization, but came from outside without SPF or DKIM.",
    Forged "HOLDFAST_FORGED" "The sender's domain says that this is not its mail.",
    ProtectedName "HOLDFAST_PROTECTED_NAME" "It shows the name of somebody in your organization, but is not proven to come from them.",
    LookAlike "HOLDFAST_LOOKALIKE" "The sender's domain looks like one that you know, but is another.",
    LookAlikeReply "HOLDFAST_LOOKALIKE_REPLY_TO" "Replies go to a domain that looks like one that you know, but is another.",
}

impl Cause {
    /// True if the address in From is not to be believed.
    pub fn is_forgery(self) -> bool {
        matches!(self, Cause::PosesAsUs | Cause::OwnDomain | Cause::Forged)
    }

    /// True if the sender poses as another by a name or a similar domain.
    pub fn is_impersonation(self) -> bool {
        matches!(self, Cause::ProtectedName | Cause::LookAlike | Cause::LookAlikeReply)
    }
}
