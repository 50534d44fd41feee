"""The lineage that the current program gives to a release's data directory and archive."""

import json
from pathlib import Path

from .clients import admin
from .fixture import WORKING_DIRECTORY, read_files


def of_directory(data_dir):
    """The directory's ID and its epochs, oldest first; `None` if it has no lineage."""
    path = data_dir / "lineage.json"
    if not path.exists():
        return None
    own = json.loads(path.read_text())["own"]
    return own["directory"], [point["epoch"] for point in (*own["lineage"]["ended"], own["lineage"]["head"])]


def continues(later, earlier):
    """Whether one result of `of_directory` is of the same directory as another, and adds epochs to it."""
    (directory, epochs), (earlier_directory, earlier_epochs) = later, earlier
    return directory == earlier_directory and epochs[: len(earlier_epochs)] == earlier_epochs != epochs


def of_archive(system, destination):
    """Whether a round has a point of the cluster's lineage, and the names of the archive's histories."""
    folder = system.data / Path(destination).relative_to(WORKING_DIRECTORY)
    # The header of a round is JSON, also in packs and with encryption.
    is_stamped = any(b'"stamp":{"epoch":' in data for rounds in folder.glob("*/rounds") for data in read_files(rounds))
    listed = json.loads(admin(system, "backup", "list", "--from", destination, "--json"))
    return is_stamped, [history["id"] for history in listed["histories"]]
