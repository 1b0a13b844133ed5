"""Check the Kubernetes manifest of the operator's guide, without running Kubernetes."""

import re

from model_tests.harness.paths import ROOT


def test_the_pod_sets_what_the_security_level_restricted_requires() -> None:
    """The Pod Security Standards name these four settings, two of them for each container."""
    guide = (ROOT / "docs/how-to/operator.md").read_text()
    [manifest] = re.findall(r"(?s)```yaml\n(apiVersion.*?)```", guide)
    pod, *containers = manifest.split("- name: ")

    assert "runAsNonRoot: true" in pod
    assert "seccompProfile: {type: RuntimeDefault}" in pod
    assert containers
    for container in containers:
        assert "allowPrivilegeEscalation: false" in container
        assert "capabilities: {drop: [ALL]}" in container
