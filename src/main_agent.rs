//! The program for hosts: `quorate agent` alone. It is installed there under the name `quorate`.

fn main() -> std::process::ExitCode {
    quorate::cli::main_agent()
}
