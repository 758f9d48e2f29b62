"""MetalLB's figures from the benchmark page, for runs without MetalLB's binaries."""

from .processes import TOP

HOST_DEATH = "Host death: gap in ms"


def metallb_cells() -> dict[str, str]:
    """MetalLB's column, by the title of each row."""
    cells = {}
    for line in (TOP / "docs/benchmark/kubernetes.txt").read_text().splitlines():
        if line.startswith("|"):
            title, theirs, _ = line.strip("| ").split(" | ")
            cells[title] = theirs
    return cells


def death_median_ms(cells: dict[str, str]) -> int:
    """The median of a column's cell for host death, such as "5,743 (5,448 to 6,900)"."""
    return int(cells[HOST_DEATH].split()[0].replace(",", ""))
