//! Writes down the fields of every type that k8s-openapi has, for `src/types.rs`.

use std::fmt::Write;
use std::path::{Path, PathBuf};

use schemas::Struct;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    // Another version of k8s-openapi also makes cargo run this again: it has a build script with `links`.
    println!("cargo::rerun-if-changed=build.rs");
    let source = schemas::source_of("k8s-openapi", Path::new(&std::env::var_os("CARGO_MANIFEST_DIR").ok_or("cargo names no folder")?))?;
    let mut code = String::new();
    for found in schemas::structs(&source)? {
        implement(&mut code, &found)?;
    }
    for path in schemas::free_forms(&source)? {
        writeln!(code, "free!({});", path.replacen("crate", "k8s_openapi", 1))?;
    }
    std::fs::write(PathBuf::from(std::env::var_os("OUT_DIR").ok_or("cargo names OUT_DIR")?).join("types.rs"), code)?;
    Ok(())
}

/// Never inlined: rustc would do so by itself with small functions, and each crate that names a type would have those of all its parts once more.
fn implement(code: &mut String, found: &Struct) -> std::fmt::Result {
    let path = found.path.replacen("crate", "k8s_openapi", 1);
    let name = path.rsplit("::").next().unwrap_or_default();
    let names: Vec<&str> = found.fields.iter().map(|(_, json)| json.as_str()).collect();
    let kind = if found.is_resource {
        format!("Some((<{path} as Resource>::API_VERSION, <{path} as Resource>::KIND))")
    } else {
        "None".to_owned()
    };
    let zero = if found.has_default {
        "Self::default()".to_owned()
    } else {
        let fields: String = found.fields.iter().map(|(rust, _)| format!("{rust}: Part::zero(), ")).collect();
        format!("Self {{ {fields}}}")
    };
    assert!(names.len() <= 62, "{name} has more fields than `Fields::given` has bits for");
    let each =
        |write: fn(usize, &str) -> String| -> String { found.fields.iter().enumerate().map(|(at, (rust, _))| write(at, rust)).collect() };
    let views = each(|at, rust| format!("            {at} => self.{rust}.view(),\n"));
    let parts = each(|at, rust| format!("            {at} => Some(&mut self.{rust}),\n"));
    let given = each(|at, rust| format!(" | u64::from(self.{rust}.is_given()) << {at}"));
    write!(
        code,
        "impl Fields for {path} {{\n    \
             fn about(&self) -> &'static About {{\n        \
                 static ABOUT: About = About {{ name: {name:?}, kind: {kind}, fields: &{names:?}, required: &{:?} }};\n        \
                 &ABOUT\n    \
             }}\n    \
             #[inline(never)]\n    \
             fn field(&self, at: usize) -> View<'_> {{\n        match at {{\n{views}            _ => View::None,\n        }}\n    }}\n    \
             #[inline(never)]\n    \
             fn field_mut(&mut self, at: usize) -> Option<&mut dyn AnyPart> {{\n        match at {{\n{parts}            _ => None,\n        }}\n    }}\n    \
             #[inline(never)]\n    \
             #[allow(clippy::identity_op, clippy::precedence)]\n    \
             fn given(&self) -> u64 {{ 0{given} }}\n\
         }}\n\
         impl Part for {path} {{\n    \
             #[inline(never)]\n    \
             fn zero() -> Self {{ {zero} }}\n    \
             fn view(&self) -> View<'_> {{ View::Fields(self) }}\n    \
             fn slot(&mut self) -> Slot<'_> {{ Slot::Fields(self) }}\n\
         }}\n",
        found.required,
    )
}
