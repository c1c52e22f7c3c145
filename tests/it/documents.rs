//! What the documents promise is there.

use std::fs;

use serde_json::Value;

use crate::app::{repository, said};

#[tokio::test]
async fn the_reference_is_what_the_program_says_and_each_entry_can_be_asked_for() {
    let written = fs::read_to_string(repository("rules/README.md")).unwrap();
    assert!(
        said(&["explain"], &[]).await.stdout == written,
        "run `quorate explain >rules/README.md`"
    );
    for (id, part) in
        [("q217", "takes it back"), ("loss_budget", "approve"), ("etcd.restore", "`snapshot`")]
    {
        assert!(said(&["explain", id], &[]).await.stdout.contains(part), "{id}");
    }
    let wrong = said(&["explain", "etcd.restor"], &[]).await;
    assert!(wrong.code == 1 && wrong.stderr.contains("did you mean `etcd.restore`"), "{wrong:?}");
}

#[test]
fn every_alert_leads_to_its_section_and_every_response_is_in_one() {
    let runbook = fs::read_to_string(repository("rules/alerts/README.md")).unwrap();
    for file in ["etcd", "kubernetes"] {
        let text = fs::read_to_string(repository(&format!("rules/alerts/{file}.yaml"))).unwrap();
        let all: Value = serde_yaml::from_str(&text).unwrap();
        for rule in all["groups"]
            .as_array()
            .unwrap()
            .iter()
            .flat_map(|group| group["rules"].as_array().unwrap())
        {
            let (name, url) =
                (rule["alert"].as_str().unwrap(), &rule["annotations"]["runbook_url"]);
            let place = format!("/rules/alerts/README.md#{}", name.to_lowercase());
            assert!(url.as_str().is_some_and(|url| url.ends_with(&place)), "{name}");
            assert!(runbook.contains(&format!("\n## {name}\n")), "{name}");
        }
    }
    for response in fs::read_dir(repository("rules/responses")).unwrap() {
        let name = response.unwrap().path().file_stem().unwrap().display().to_string();
        assert!(runbook.contains(&format!("`{name}`")), "{name}");
    }
}

#[tokio::test]
async fn every_verb_has_its_man_page() {
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(said(&["man", dir.path().to_str().unwrap()], &[]).await.code, 0);
    assert!(fs::read_to_string(dir.path().join("quorate-approve.1")).unwrap().contains("digest"));
    assert!(dir.path().join("quorate.1").exists() && !dir.path().join("quorate-child.1").exists());
}

/// `why` ends with what a playbook says, and a run knows its cluster.
#[test]
fn no_playbook_leaves_the_cluster_of_a_command_to_its_reader() {
    for file in fs::read_dir(repository("rules/playbooks")).unwrap() {
        let path = file.unwrap().path();
        let said: Value = serde_yaml::from_str(&fs::read_to_string(&path).unwrap()).unwrap();
        assert!(
            !said.to_string().contains(" CLUSTER"),
            "{}: write ${{cluster.name}}",
            path.display()
        );
    }
}
