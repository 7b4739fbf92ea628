"""Write the files that a public dataset lacks, once, before it is read: ``retracker data prepare``."""
