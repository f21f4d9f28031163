//! The firewall, chart and Secret that several pages assume.

use crate::node::Node;

pub(super) const PASSWORD: &str = "correct-horse-battery-staple";

/// ufw neither loads modules nor sets sysctls, so that it changes only the machine's own network.
pub(super) const ENABLE_UFW: &str =
    "sed -i '/^IPT_SYSCTL=/d; s/^IPT_MODULES=.*/IPT_MODULES=/' /etc/default/ufw
sed -i 's/^LOGLEVEL=.*/LOGLEVEL=off/' /etc/ufw/ufw.conf
ufw --force enable";

/// Writes the chart `greeter`, whose ConfigMap is named after the release and holds the value `greeting`.
const WRITE_CHART: &str = r#"
mkdir -p greeter/templates
echo '{apiVersion: v2, name: greeter, version: 1.0.0}' >greeter/Chart.yaml
echo 'greeting: hello' >greeter/values.yaml
cat >greeter/templates/greeting.yaml <<YAML
apiVersion: v1
kind: ConfigMap
metadata: {name: "{{ .Release.Name }}", namespace: "{{ .Release.Namespace }}"}
data: {greeting: "{{ .Values.greeting }}"}
YAML
"#;

/// Installs Helm, and puts the chart `greeter` into the home directory.
pub(super) fn install_helm_and_chart(node: &Node) {
    node.machine.run(&format!("ln -s \"$(command -v helm)\" bin/; cd home{WRITE_CHART}")).unwrap();
}

/// Creates the Secret `database`, which holds [`PASSWORD`].
pub(super) fn create_secret(node: &Node) {
    node.run(&format!("kubectl create secret generic database --from-literal password={PASSWORD}"));
}
