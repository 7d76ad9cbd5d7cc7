//! Flags of admission, with upstream's names.

use std::path::PathBuf;

use clap::Args;

#[derive(Args, Clone, Debug)]
pub struct AdmissionOptions {
    /// Admission plugins to enable in addition to the default ones.
    #[arg(long, value_delimiter = ',')]
    pub enable_admission_plugins: Vec<String>,
    /// Admission plugins to disable.
    #[arg(long, value_delimiter = ',')]
    pub disable_admission_plugins: Vec<String>,
    #[arg(long)]
    pub admission_control_config_file: Option<PathBuf>,
    /// Default tolerationSeconds of pods for the not-ready taint.
    #[arg(long, default_value_t = 300)]
    pub default_not_ready_toleration_seconds: i64,
    /// Default tolerationSeconds of pods for the unreachable taint.
    #[arg(long, default_value_t = 300)]
    pub default_unreachable_toleration_seconds: i64,
    #[arg(skip)]
    pub ingress_check: Option<super::ingress_warnings::IngressCheck>,
}

impl Default for AdmissionOptions {
    fn default() -> Self {
        Self {
            enable_admission_plugins: Vec::new(),
            disable_admission_plugins: Vec::new(),
            admission_control_config_file: None,
            ingress_check: None,
            default_not_ready_toleration_seconds: 300,
            default_unreachable_toleration_seconds: 300,
        }
    }
}
