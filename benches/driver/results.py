"""The samples of one scenario, their JSON file, and the statistics over them."""

import json
from dataclasses import asdict, dataclass, field
from pathlib import Path
from statistics import median
from typing import Any

from errors import UsageError
from options import Options

# The figures of one measurement by name. A figure that is not known is None.
Figures = dict[str, float | None]
# A piece of work and the system that did it.
Case = tuple[str, str]


@dataclass
class Results:
    options: Options
    # When, on which machine and with which build the scenario ran.
    origin: str = ""
    # A sentence or two about each system.
    notes: list[str] = field(default_factory=list)
    # Each has `work`, `system` and figures. The nth sample of a case is from round n.
    samples: list[dict[str, Any]] = field(default_factory=list)
    finished: bool = False

    def save(self, file: Path) -> None:
        saved = asdict(self)
        saved["options"] = {
            name: value for name, value in saved["options"].items() if not isinstance(value, Path | None)
        }
        draft = file.with_suffix(".tmp")
        draft.write_text(json.dumps(saved, indent=1) + "\n")
        draft.replace(file)

    @staticmethod
    def read(file: Path) -> "Results":
        try:
            saved = json.loads(file.read_text())
            results = Results(**{**saved, "options": Options(**saved["options"])})
            results.cases()
        except (OSError, ValueError, TypeError, KeyError) as error:
            raise UsageError(
                f"{file} does not hold the driver's results ({error!r}): measure the scenario again"
            ) from None
        return results

    def cases(self, *works: str) -> list[Case]:
        """The measured cases of these works, or of all, in the order of their first samples."""
        measured = dict.fromkeys((sample["work"], sample["system"]) for sample in self.samples)
        return [
            case
            for work in works or dict.fromkeys(work for work, _ in measured)
            for case in measured
            if case[0] == work
        ]

    def by_round(self, case: Case, figure: str) -> list[float | None]:
        return [sample.get(figure) for sample in self.samples if (sample["work"], sample["system"]) == case]

    def values(self, case: Case, figure: str) -> list[float]:
        return [value for value in self.by_round(case, figure) if value is not None]

    def median(self, case: Case, figure: str) -> float | None:
        values = self.values(case, figure)
        return median(values) if values else None

    def ratios(self, case: Case, other: Case, figure: str) -> list[float]:
        pairs = zip(self.by_round(case, figure), self.by_round(other, figure))
        return [own / others for own, others in pairs if own is not None and others]

    def ratio(self, case: Case, other: Case, figure: str) -> float | None:
        """The median of each round's ratio, which cancels noise that lasts for a round."""
        ratios = self.ratios(case, other, figure)
        return median(ratios) if ratios else None
