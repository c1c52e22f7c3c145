//! The program.

fn main() -> std::process::ExitCode {
    quorate::cli::main()
}
