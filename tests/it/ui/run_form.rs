//! The form that previews and starts a playbook.

use serde_json::{Value, json};

use super::{CLUSTER_API_PATH, get_page_as_approver, markup_between, start_healthy};

const FORM: &str = "/ui/clusters/c1/run";
const START_BUTTON: &str = ">Start</button>";

#[tokio::test]
async fn form_lists_suitable_playbooks() {
    let app = start_healthy().await;
    let cluster = get_page_as_approver(&app, "/ui/clusters/c1").await;
    assert!(cluster.contains(&format!("href=\"{FORM}\">Run a playbook<")), "{cluster}");
    let list = get_page_as_approver(&app, FORM).await;
    assert!(list.contains("?playbook=etcd-compact\""), "{list}");
    assert!(list.contains("?playbook=etcd-rebuild-hosts\""), "{list}");
    for name in ["etcd-rebuild-statefulset", "k3s-", "kubeadm-", "node-", "network-", "api-server-"]
    {
        assert!(!list.contains(&format!("?playbook={name}")), "{name} in {list}");
    }
    let path = format!("{FORM}?playbook=etcd-rebuild-hosts&param.force=true");
    let form = get_page_as_approver(&app, &path).await;
    let options = markup_between(&form, "<select name=\"param.force\"", "</select>");
    assert!(options.contains("<option value=\"true\" selected>"), "{options}");
    app.stop().await;
}

#[tokio::test]
async fn only_operators_get_start_button() {
    let app = start_healthy().await;
    let filled = format!("{FORM}?playbook=etcd-compact&param.keep=5");
    let page = get_page_as_approver(&app, &filled).await;
    assert!(page.contains("name=\"param.keep\" value=\"5\" placeholder=\"1000\""), "{page}");
    assert!(!page.contains(START_BUTTON), "{page}");

    let previewed = format!("{filled}&preview=1");
    let page = get_page_as_approver(&app, &previewed).await;
    assert!(page.contains("Request approval") && page.contains(START_BUTTON), "{page}");
    let viewer = app.get(&previewed).await.text;
    assert!(viewer.contains("Request approval") && !viewer.contains(START_BUTTON), "{viewer}");
    assert_eq!(app.get("/api/v1/runs").await.json["items"], json!([]));
    app.stop().await;
}

#[tokio::test]
async fn bad_form_input_is_explained() {
    let app = start_healthy().await;
    for (query, code, message) in [
        ("playbook=nothing", 404, "there is no playbook nothing"),
        ("playbook=etcd-compact&keep=5", 400, "is not a parameter of etcd-compact"),
        ("playbook=etcd-compact&param.keep=many&preview=1", 422, "must be of type int"),
        ("playbook=etcd-move-leader&param.member=&preview=1", 422, "must be given"),
    ] {
        let answer = app.get(&format!("{FORM}?{query}")).await;
        assert!(answer.code == code && answer.text.contains(message), "{query}: {answer:?}");
    }
    assert_eq!(app.get("/ui/clusters/nowhere/run").await.code, 404);
    app.stop().await;
}

#[tokio::test]
async fn offered_overrides_start_blocked_run() {
    let app = start_healthy().await;
    app.post(&format!("{CLUSTER_API_PATH}/pause"), &json!({"reason": "upgrade"})).await;
    let path = format!("{FORM}?playbook=etcd-compact&param.keep=5&preview=1");
    let page = get_page_as_approver(&app, &path).await;
    assert!(page.contains("etcd-compact starts only with an override"), "{page}");

    let params = markup_between(&page, "name=\"params\" value=\"", "\"").replace("&quot;", "\"");
    let params: Value = serde_json::from_str(&params).unwrap();
    let mut body =
        json!({"playbook": "etcd-compact", "cluster": "c1", "params": params, "reason": "a test"});
    assert!(page.contains("value=\"paused\" required"), "{page}");
    let refused = app.post("/api/v1/runs", &body).await;
    assert!(refused.error_message().contains("add `--override paused`"), "{refused:?}");
    let offered = page.split("name=\"override\" value=\"").skip(1);
    body["override"] = offered.map(|rest| rest.split('"').next().unwrap()).collect();
    let started = app.post("/api/v1/runs", &body).await;
    assert_eq!(started.code, 200, "{started:?}");
    let run = started.json["run"].as_str().unwrap();
    assert!(started.json["message"].as_str().unwrap().starts_with(run), "{started:?}");
    assert!(!started.json["summary"].to_string().contains("quorate runs"), "{started:?}");
    assert_eq!(app.get(&format!("/api/v1/runs/{run}")).await.json["params"]["keep"], 5);
    app.stop().await;
}

#[tokio::test]
async fn form_explains_playbooks_and_hides_helpers() {
    let app = start_healthy().await;
    let list = get_page_as_approver(&app, FORM).await;
    assert!(!list.contains("etcd-join-member"), "{list}");
    assert!(
        markup_between(&list, "?playbook=etcd-rebuild-hosts", "</tr>").contains("Can lose data")
    );
    assert!(!markup_between(&list, "?playbook=etcd-backup", "</tr>").contains("badge"));
    let form = get_page_as_approver(&app, &format!("{FORM}?playbook=etcd-compact")).await;
    assert!(form.contains("How many revisions of history to keep."), "{form}");
    app.stop().await;
}

#[tokio::test]
async fn playbooks_page_links_alerts_to_repairs() {
    let app = crate::harness::TestApp::start_from_files().await;
    let page = get_page_as_approver(&app, "/ui/playbooks").await;
    let row = markup_between(&page, "<code>etcdInsufficientMembers</code>", "</tr>");
    for name in ["etcd-quorum-lost", "etcd-rebuild-hosts"] {
        assert!(row.contains(&format!("{name}.yaml\">{name}</a>")), "{row}");
    }
    app.stop().await;
}

#[tokio::test]
async fn preview_is_the_decision_of_start() {
    let app = start_healthy().await;
    let path = format!("{FORM}?playbook=etcd-move-leader&param.member=nobody&preview=1");
    let body = json!({"playbook": "etcd-move-leader", "cluster": "c1", "params": {"member": "nobody"}, "reason": "x"});
    let (preview, refused) =
        (app.get_as_operator(&path).await, app.post("/api/v1/runs", &body).await);
    assert!(refused.code >= 400 && refused.error_message().contains("nobody"), "{refused:?}");
    assert!(
        !preview.text.contains("can run now") && !preview.text.contains(START_BUTTON),
        "{preview:?}"
    );
    app.stop().await;
}
