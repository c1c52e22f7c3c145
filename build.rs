//! Rebuilds the program when a file is added to the embedded `rules` folder.

fn main() {
    println!("cargo::rerun-if-changed=rules");
}
