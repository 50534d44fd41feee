"""The default StorageClass of the test Kubernetes, and its provisioner.

A volume is a folder, `volumes/PV_NAME`, offered as a `local` volume on the node that the scheduler chose. The kubelet
applies `fsGroup` to it. Capacity is not enforced."""

import shutil
import sys
import time
from pathlib import Path
from typing import Any

from .kube_layout import STORAGE_CLASS, Layout

PROVISIONER = "polder/test-folders"
VOLUMES = "/api/v1/persistentvolumes"
POLL_SECONDS = 1.0
CLASS = {
    "metadata": {"name": STORAGE_CLASS, "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
    "provisioner": PROVISIONER,
    "volumeBindingMode": "WaitForFirstConsumer",
}


def provision(layout: Layout, claim: dict[str, Any]) -> None:
    """Creates the volume of a claim that waits for one. Repeating it is harmless."""
    meta, spec = claim["metadata"], claim["spec"]
    node = meta.get("annotations", {}).get("volume.kubernetes.io/selected-node")
    if not node or spec.get("volumeName") or spec.get("storageClassName") != STORAGE_CLASS:
        return
    folder = layout.volumes / f"pvc-{meta['uid']}"
    folder.mkdir(exist_ok=True)
    on_node = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}]}
    volume = {
        "metadata": {"name": folder.name, "annotations": {"pv.kubernetes.io/provisioned-by": PROVISIONER}},
        "spec": {
            "storageClassName": STORAGE_CLASS,
            "capacity": spec["resources"]["requests"],
            "accessModes": spec["accessModes"],
            "persistentVolumeReclaimPolicy": "Delete",
            "claimRef": {key: meta[key] for key in ("namespace", "name", "uid")},
            "local": {"path": str(folder)},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [on_node]}},
        },
    }
    print("provision", folder.name, layout.request("POST", VOLUMES, volume)[0], flush=True)


def reclaim(layout: Layout, volume: dict[str, Any]) -> None:
    """Deletes a volume whose claim is gone, unless its policy retains it."""
    name, spec = volume["metadata"]["name"], volume["spec"]
    is_ours = volume["metadata"].get("annotations", {}).get("pv.kubernetes.io/provisioned-by") == PROVISIONER
    if is_ours and volume["status"].get("phase") == "Released" and spec["persistentVolumeReclaimPolicy"] == "Delete":
        shutil.rmtree(layout.volumes / name, ignore_errors=True)
        print("reclaim", name, layout.request("DELETE", f"{VOLUMES}/{name}")[0], flush=True)


def main(layout: Layout) -> None:
    while layout.request("POST", "/apis/storage.k8s.io/v1/storageclasses", CLASS)[0] not in (201, 409):
        time.sleep(POLL_SECONDS)
    while True:
        for claim in layout.items("/api/v1/persistentvolumeclaims"):
            provision(layout, claim)
        for volume in layout.items(VOLUMES):
            reclaim(layout, volume)
        time.sleep(POLL_SECONDS)


if __name__ == "__main__":
    main(Layout(Path(sys.argv[1])))
