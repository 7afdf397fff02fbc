//! Lets other code prepare for a configuration before requests see it.

use gateway_config::index::EntityKind;
use gateway_config::live::LiveConfig;

use crate::EntityService;
use crate::active_config::ActiveConfig;

/// The part of the configuration in which a change may have added budgets.
#[derive(Debug)]
pub enum ChangedPart {
    Key(String),
    /// Everything except virtual keys.
    Base,
    All,
}

/// Gets the running configuration and the next one, which may still fail to be stored. It runs under the
/// lock of the configuration, so it must not change that, and may block only briefly.
pub type ActivationHook = Box<dyn Fn(&LiveConfig, &LiveConfig, &ChangedPart) + Send + Sync>;

impl ChangedPart {
    /// Returns the part that the write of one entity affects, or `None` if it cannot add a budget whose
    /// owner has spent anything.
    #[must_use]
    pub fn of_write(kind: EntityKind, name: &str, is_new: bool, has_members: bool) -> Option<Self> {
        Some(match kind {
            // Scripts create thousands of keys.
            EntityKind::VirtualKey if is_new => return None,
            EntityKind::VirtualKey => Self::Key(name.to_owned()),
            EntityKind::AccessProfile => Self::All,
            EntityKind::Team if has_members => Self::All,
            _ => Self::Base,
        })
    }
}

impl EntityService {
    /// Sets what runs before a reload, a write or an apply on this node takes effect. Only the first call
    /// has an effect.
    pub fn before_activation(&self, hook: ActivationHook) {
        let _ = self.running.activation_hook.set(hook);
    }
}

impl ActiveConfig {
    /// Runs the hook for `next`. The caller must hold the lock.
    pub(crate) fn prepare(&self, next: &LiveConfig, part: &ChangedPart) {
        if let Some(hook) = self.activation_hook.get() {
            hook(&self.live.load_full(), next, part);
        }
    }
}
