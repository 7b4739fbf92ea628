_target_: retracker.training.csv_logger.CSVLogger
save_dir: ${paths.output_dir}
name: csv
version: ""
