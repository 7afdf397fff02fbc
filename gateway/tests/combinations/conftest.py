"""Makes the code that starts processes importable."""

import sys
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[3] / "loadtest/lib"))
