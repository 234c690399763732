"""The source of both interfaces. After a change here, run generate.py to update ../_sync."""
