"""The command line. A command's module has ``run(arguments)``; ``retracker.__main__`` calls it."""
