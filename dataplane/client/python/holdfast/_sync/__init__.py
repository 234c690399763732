"""The blocking interface, which generate.py derives from ../_async."""
